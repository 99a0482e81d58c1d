//! Generated images, models and files: the upstream's responses, and the requests by which each kind
//! of client pulls them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::content::sha256_hex;
use crate::generate::ScenarioRng;
use crate::wire::{WireRequest, WireResponse, path_in};

pub(super) const CHUNK_BYTES: usize = 256 * 1024;
/// The chunks of a layer, of a model's weights and of a file. The last one is short.
pub(super) const LARGE_CHUNKS: usize = 3;
const LARGE_BYTES: usize = (LARGE_CHUNKS - 1) * CHUNK_BYTES + 40_000;
pub(super) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(super) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const BINARY: &str = "application/octet-stream";
const JSON: &str = "application/json";

/// Each kind has a site and an upstream of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentKind {
    Image,
    Model,
    /// A file on a site with `access = "origin"`.
    File,
    /// A file on a site without `access = "origin"`.
    Page,
}

impl ContentKind {
    pub(super) const ALL: [Self; 4] = [Self::Image, Self::Model, Self::File, Self::Page];

    pub(super) fn site(self) -> &'static str {
        ["images", "models", "files", "pages"][self as usize]
    }

    /// The first client reads the content's main parts.
    pub(super) fn clients(self) -> &'static [PullClient] {
        use PullClient::*;
        match self {
            Self::Image => &[Containerd, Podman, CopyAll, Cosign],
            Self::Model => &[HfDownload, Transformers],
            Self::File | Self::Page => &[Download, Resume],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PullClient {
    /// Resolves the tag by `HEAD`, and logs in only after a challenge.
    Containerd,
    /// Requests `/v2/` first, and gets the manifest by its tag.
    Podman,
    /// Like podman, for all platforms and attestations.
    CopyAll,
    /// Like podman, for the signature.
    Cosign,
    HfDownload,
    /// Also tests for optional files.
    Transformers,
    Download,
    /// A `HEAD`, and a range across chunks.
    Resume,
}

/// One request of a pull, with the upstream's response to it.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    pub(super) request: WireRequest,
    /// Has only the headers that clients need.
    pub(super) expected: WireResponse,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ContentVersion {
    /// Keyed by path.
    pub(super) documents: BTreeMap<String, WireResponse>,
    pub(super) pulls: BTreeMap<PullClient, Vec<Fetch>>,
    /// The bodies that a store keeps in files or in its pack. An image's base layer is the first.
    pub(super) large: Vec<Bytes>,
}

impl ContentVersion {
    fn add_fetch(&mut self, client: PullClient, method: &str, target: &str) {
        let request = WireRequest::new(method, target);
        let expected = self.documents[path_in(target)].clone();
        self.pulls.entry(client).or_default().push(Fetch { request, expected });
    }

    fn add_gets(&mut self, client: PullClient, targets: &[String]) {
        targets.iter().for_each(|target| self.add_fetch(client, "GET", target));
    }
}

#[derive(Clone, Debug)]
pub(super) struct Content {
    pub(super) kind: ContentKind,
    /// A repository, or a path without its first slash.
    pub(super) name: String,
    pub(super) is_private: bool,
    /// What was generated, for the history.
    pub(super) shape: String,
    /// The versions before and after the tag moves.
    pub(super) versions: [ContentVersion; 2],
}

pub(super) fn generate_bytes(label: &str, length: usize) -> Bytes {
    let mut body = vec![0; length];
    blake3::Hasher::new().update(label.as_bytes()).finalize_xof().fill(&mut body);
    body.into()
}

pub(super) fn generate_content(rng: &mut ScenarioRng, kind: ContentKind, index: usize) -> Content {
    let is_private = kind != ContentKind::Page && rng.chance(30);
    let name = format!("team/{}-{index}", kind.site().trim_end_matches('s'));
    let (shape, versions) = match kind {
        ContentKind::Image => {
            let shape = ImageShape {
                base: rng.pick(&["debian", "debian", "alpine"]),
                has_index: rng.chance(70),
                signature: rng.pick(&SignatureKind::ALL),
            };
            (format!("{shape:?}"), [0, 1].map(|version| build_image(&name, shape, version)))
        }
        ContentKind::Model => (String::new(), [0, 1].map(|version| build_model(&name, version))),
        ContentKind::File | ContentKind::Page => {
            let control = rng.pick(&["max-age=0", "max-age=1", "max-age=2, stale-if-error=600"]);
            let control = if is_private { "private" } else { control };
            (control.to_owned(), [0, 1].map(|version| build_file(&name, control, version)))
        }
    };
    Content { kind, name, is_private, shape, versions }
}

/// Where a registry keeps an image's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SignatureKind {
    /// Under the tag `sha256-HEX.sig`.
    Tag,
    /// In the list of the referrers API.
    Referrer,
    /// In an index with the tag `sha256-HEX`, because the registry lacks that API.
    ReferrerTag,
}

impl SignatureKind {
    const ALL: [Self; 3] = [Self::Tag, Self::Referrer, Self::ReferrerTag];
}

#[derive(Clone, Copy, Debug)]
struct ImageShape {
    /// Images with the same base share a layer.
    base: &'static str,
    /// With two platforms and an attestation.
    has_index: bool,
    signature: SignatureKind,
}

/// A manifest's descriptor, and the paths of the manifest and its blobs.
struct ImagePart {
    descriptor: Value,
    paths: Vec<String>,
}

struct ImageBuilder {
    /// `/v2/REPOSITORY`.
    root: String,
    label: String,
    built: ContentVersion,
}

impl ImageBuilder {
    fn put(&mut self, folder: &str, media_type: &str, body: Bytes) -> ImagePart {
        let digest = format!("sha256:{}", sha256_hex(&body));
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": body.len() });
        let path = format!("{}/{folder}/{digest}", self.root);
        let mut response = WireResponse::new(200, body);
        if folder == "manifests" {
            response =
                response.with("content-type", media_type).with("docker-content-digest", digest);
        }
        self.built.documents.insert(path.clone(), response);
        ImagePart { descriptor, paths: vec![path] }
    }

    /// A manifest with a small layer of its own after `layers`.
    fn put_manifest(&mut self, role: &str, layers: &[Bytes], mut manifest: Value) -> ImagePart {
        let label = format!("{} {role}", self.label);
        let config = json!({ "os": "linux", "architecture": role, "label": label }).to_string();
        let config = self.put("blobs", "application/vnd.oci.image.config.v1+json", config.into());
        let layers = layers.iter().cloned().chain([generate_bytes(&label, 3000)]);
        let layers: Vec<_> = layers.map(|layer| self.put("blobs", BINARY, layer)).collect();
        manifest["schemaVersion"] = json!(2);
        manifest["mediaType"] = json!(MANIFEST);
        manifest["config"] = config.descriptor.clone();
        manifest["layers"] = layers.iter().map(|layer| layer.descriptor.clone()).collect();
        let mut part = self.put("manifests", MANIFEST, manifest.to_string().into());
        part.paths.extend([config].into_iter().chain(layers).flat_map(|blob| blob.paths));
        part
    }

    fn put_index(&mut self, manifests: &[&Value]) -> ImagePart {
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests });
        self.put("manifests", INDEX, index.to_string().into())
    }

    /// Gives a manifest a second path, and returns that path.
    fn link(&mut self, path: &str, part: &ImagePart) -> String {
        let path = format!("{}/{path}", self.root);
        let response = &self.built.documents[&part.paths[0]];
        self.built.documents.insert(path.clone(), response.clone());
        path
    }

    /// Returns the paths that a verifier reads after the image's tag.
    fn sign(&mut self, subject: &Value, kind: SignatureKind) -> Vec<String> {
        let digest = subject["digest"].as_str().unwrap();
        let referrers = format!("referrers/{digest}");
        let tag = digest.replace(':', "-");
        if kind == SignatureKind::Tag {
            let mut signature = self.put_manifest("signature", &[], json!({}));
            signature.paths[0] = self.link(&format!("manifests/{tag}.sig"), &signature);
            return signature.paths;
        }
        let artifact = "application/vnd.dev.sigstore.bundle.v0.3+json";
        let fields = json!({ "subject": subject, "artifactType": artifact });
        let mut signature = self.put_manifest("signature", &[], fields);
        signature.descriptor["artifactType"] = json!(artifact);
        let list = self.put_index(&[&signature.descriptor]);
        let mut paths = Vec::new();
        if kind == SignatureKind::Referrer {
            paths.push(self.link(&referrers, &list));
            self.built.documents.remove(&list.paths[0]);
            self.built
                .documents
                .get_mut(&paths[0])
                .unwrap()
                .headers
                .remove(&["docker-content-digest"]);
        } else {
            paths.push(format!("{}/{referrers}", self.root));
            self.built.documents.insert(paths[0].clone(), WireResponse::new(404, ""));
            paths.push(self.link(&format!("manifests/{tag}"), &list));
        }
        [paths, signature.paths].concat()
    }
}

fn build_image(name: &str, shape: ImageShape, version: usize) -> ContentVersion {
    let label = format!("{name} {version}");
    let large = vec![generate_bytes(shape.base, LARGE_BYTES), generate_bytes(&label, LARGE_BYTES)];
    let built = ContentVersion { large: large.clone(), ..ContentVersion::default() };
    let mut image = ImageBuilder { root: format!("/v2/{name}"), label, built };
    let mut top = image.put_manifest("amd64", &large, json!({}));
    let mut other_paths = Vec::new();
    if shape.has_index {
        let mut arm = image.put_manifest("arm64", &[], json!({}));
        let mut attestation = image.put_manifest("unknown", &[], json!({}));
        top.descriptor["platform"] = json!({ "os": "linux", "architecture": "amd64" });
        arm.descriptor["platform"] = json!({ "os": "linux", "architecture": "arm64" });
        attestation.descriptor["platform"] = json!({ "os": "unknown", "architecture": "unknown" });
        attestation.descriptor["annotations"] = json!({
            "vnd.docker.reference.type": "attestation-manifest",
            "vnd.docker.reference.digest": top.descriptor["digest"],
        });
        let mut index =
            image.put_index(&[&top.descriptor, &arm.descriptor, &attestation.descriptor]);
        index.paths.extend(top.paths);
        top = index;
        other_paths = [arm.paths, attestation.paths].concat();
    }
    let tag = image.link("manifests/1", &top);
    let signature_paths = image.sign(&top.descriptor, shape.signature);
    let mut built = image.built;
    built.add_fetch(PullClient::Containerd, "HEAD", &tag);
    built.add_gets(PullClient::Containerd, &top.paths);
    for client in [PullClient::Podman, PullClient::CopyAll, PullClient::Cosign] {
        built.add_fetch(client, "GET", &tag);
    }
    built.add_gets(PullClient::Podman, &top.paths[1..]);
    built.add_gets(PullClient::CopyAll, &[&top.paths[1..], &other_paths].concat());
    built.add_gets(PullClient::Cosign, &signature_paths);
    built
}

fn build_model(name: &str, version: usize) -> ContentVersion {
    let label = format!("{name} {version}");
    let commit = &sha256_hex(label.as_bytes())[..40];
    let weights = generate_bytes(&label, LARGE_BYTES);
    let tokenizer = generate_bytes(name, 20_000);
    let files = [
        ("config.json", json!({ "label": label }).to_string().into()),
        ("tokenizer.json", tokenizer.clone()),
        ("model.safetensors", weights.clone()),
    ];
    let describe = |(path, body): &(&str, Bytes)| {
        let digest = sha256_hex(body);
        let mut entry =
            json!({ "type": "file", "path": path, "size": body.len(), "oid": digest[..40] });
        if *body == weights {
            entry["lfs"] = json!({ "oid": digest, "size": body.len(), "pointerSize": 134 });
        }
        entry
    };
    let siblings = files.each_ref().map(|(path, _)| json!({ "rfilename": path }));
    let document = |it: Value| WireResponse::new(200, it.to_string()).with("content-type", JSON);
    let description = document(json!({ "id": name, "sha": commit, "siblings": siblings }));
    let missing = WireResponse::new(404, "").with("x-error-code", "EntryNotFound");
    let api = format!("/api/models/{name}");
    let mut built = ContentVersion::default();
    let mut put = |path: String, response| built.documents.insert(path, response);
    put(api.clone(), description.clone());
    for revision in ["main", commit] {
        put(format!("{api}/revision/{revision}"), description.clone());
        put(format!("{api}/tree/{revision}"), document(files.iter().map(describe).collect()));
        put(format!("{api}/tree/{revision}/additional_chat_templates"), missing.clone());
        let folder = format!("/{name}/resolve/{revision}");
        put(format!("{folder}/added_tokens.json"), missing.clone().with("x-repo-commit", commit));
        for (path, body) in &files {
            let response = WireResponse::new(200, body.clone()).with("x-repo-commit", commit);
            put(format!("{folder}/{path}"), response);
        }
    }
    let download = PullClient::HfDownload;
    let load = PullClient::Transformers;
    let listing = "recursive=true&expand=false";
    built.add_gets(
        download,
        &[format!("{api}/revision/main"), format!("{api}/tree/{commit}?{listing}")],
    );
    for (path, _) in &files {
        for method in ["HEAD", "GET"] {
            built.add_fetch(download, method, &format!("/{name}/resolve/{commit}/{path}"));
            built.add_fetch(load, method, &format!("/{name}/resolve/main/{path}"));
        }
    }
    let templates =
        format!("{api}/tree/main/additional_chat_templates?recursive=false&expand=false");
    built.add_gets(load, &[templates, format!("{api}/tree/main?{listing}"), api]);
    for revision in ["main", commit] {
        built.add_fetch(load, "HEAD", &format!("/{name}/resolve/{revision}/added_tokens.json"));
    }
    ContentVersion { large: vec![weights, tokenizer], ..built }
}

fn build_file(name: &str, cache_control: &str, version: usize) -> ContentVersion {
    let path = format!("/{name}");
    let body = generate_bytes(&format!("{name} {version}"), LARGE_BYTES);
    let response = WireResponse::new(200, body.clone()).with("content-type", BINARY);
    let mut built = ContentVersion { large: vec![body], ..ContentVersion::default() };
    built.documents.insert(path.clone(), response.clone());
    built.add_fetch(PullClient::Download, "GET", &path);
    built.add_fetch(PullClient::Resume, "HEAD", &path);
    let mut request = WireRequest::new("GET", &path);
    request.headers.set("range", format!("bytes={}-", CHUNK_BYTES - 1000));
    let expected = response.clone().apply_range(&request.headers);
    built.pulls.entry(PullClient::Resume).or_default().push(Fetch { request, expected });
    // Clients do not depend on this header, so their fetches do not expect it.
    built.documents.insert(path, response.with("cache-control", cache_control));
    built
}
