//! The folders with which containerd finds its mirror, one per registry, each with a `hosts.toml`.
//!
//! Invariant: a folder that has anything but the file of this pool belongs to somebody else, and is
//! neither changed nor removed. While there is such a folder for a registry, containerd reads no other
//! configuration of that registry, so that folders go with their files.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::files::{self, PLAIN_MODE};

/// containerd's name of the file.
const FILE: &str = "hosts.toml";
/// What the first line of each file begins with; the pool follows, then [`END`].
const MARK: &str = "# Written by Shoal for the pool ";
const END: &str = "; changes are lost.";
/// Longest file that can be ours, in bytes.
const FILE_BYTES_MAX: u64 = 4_096;
/// Most folders that are searched for files of an earlier configuration.
const FOLDERS_MAX: usize = 4_096;

/// The files of one pool on this Kubernetes node.
#[derive(Debug, Args)]
pub(super) struct Hosts {
    /// containerd's folder for registry configuration, its `config_path`
    #[arg(long = "hosts-dir", value_name = "FOLDER", default_value = "/etc/containerd/certs.d")]
    folder: PathBuf,
    /// A registry, such as docker.io; may be given several times
    #[arg(long = "registry", value_name = "NAME", required = true)]
    registries: Vec<String>,
    /// The address at which containerd reaches the node
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    address: IpAddr,
    /// The port at that address
    #[arg(long, value_name = "PORT")]
    port: u16,
    /// The pool, which owns the files
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pool: String,
}

/// Whose a registry's folder is.
#[derive(Debug, PartialEq, Eq)]
enum Owner {
    /// There is none, or it is empty.
    Nobody,
    /// This pool; with the file's text.
    Us(String),
    /// Somebody else; what was found there.
    Other(PathBuf),
}

impl Hosts {
    /// Writes all files if the node is `ready`, and removes them otherwise. Returns what stands in the
    /// way, a sentence per registry.
    pub(super) fn apply(&self, ready: bool) -> Vec<String> {
        let done = self.registries.iter().map(|registry| self.apply_one(registry, ready));
        done.filter_map(Result::err).collect()
    }

    /// Removes files of this pool for registries that it no longer mirrors.
    pub(super) fn remove_obsolete(&self) -> Vec<String> {
        let wanted: BTreeSet<PathBuf> =
            self.registries.iter().map(|registry| self.folder_for(registry)).collect();
        let Ok(folders) = fs::read_dir(&self.folder) else { return Vec::new() };
        let folders = folders.take(FOLDERS_MAX).filter_map(|entry| Some(entry.ok()?.path()));
        let ours = |folder: &PathBuf| matches!(self.owner(folder), Ok(Owner::Us(_)));
        let old = folders.filter(|folder| !wanted.contains(folder)).filter(ours);
        old.filter_map(|folder| remove(&folder).err()).collect()
    }

    fn apply_one(&self, registry: &str, ready: bool) -> Result<(), String> {
        let folder = self.folder_for(registry);
        // containerd reads this one too, after the other.
        let plain = self.folder.join(registry);
        if plain != folder && self.owner(&plain)? != Owner::Nobody {
            return Err(refused(registry, &plain));
        }
        let wanted = self.text();
        match self.owner(&folder)? {
            Owner::Other(found) => Err(refused(registry, &found)),
            Owner::Nobody if ready => create(&folder, &wanted),
            Owner::Us(text) if ready && text != wanted => {
                let path = folder.join(FILE);
                files::write_whole(&path, wanted.as_bytes(), PLAIN_MODE).map_err(|e| e.to_string())
            }
            Owner::Us(_) if !ready => remove(&folder),
            Owner::Nobody | Owner::Us(_) => Ok(()),
        }
    }

    /// containerd looks first for a folder whose name has no colon.
    fn folder_for(&self, registry: &str) -> PathBuf {
        match registry.rsplit_once(':') {
            Some((host, port)) => self.folder.join(format!("{host}_{port}_")),
            None => self.folder.join(registry),
        }
    }

    fn mark(&self) -> String {
        format!("{MARK}{}{END}", self.pool)
    }

    /// Without `server`, containerd goes on to the registry itself.
    fn text(&self) -> String {
        format!(
            "{}\n[host.\"http://{}\"]\ncapabilities = [\"pull\", \"resolve\"]\ndial_timeout = \"1s\"\n",
            self.mark(),
            SocketAddr::new(self.address, self.port)
        )
    }

    fn owner(&self, folder: &Path) -> Result<Owner, String> {
        let unreadable = |error: io::Error| format!("cannot read {}: {error}", folder.display());
        match fs::symlink_metadata(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Owner::Nobody),
            Ok(found) if !found.is_dir() => return Ok(Owner::Other(folder.to_owned())),
            found => found.map_err(unreadable)?,
        };
        let mut text = None;
        // Of a folder of ours there is no third entry.
        for entry in fs::read_dir(folder).map_err(unreadable)?.take(3) {
            let entry = entry.map_err(unreadable)?;
            let path = entry.path();
            if path == files::temporary_path(&folder.join(FILE)) {
                continue;
            }
            let is_file = entry.file_type().map_err(unreadable)?.is_file();
            let found = (is_file && entry.file_name() == FILE).then(|| read_start(&path).ok());
            match found.flatten() {
                Some(found) if found.lines().next() == Some(&self.mark()) => text = Some(found),
                _ => return Ok(Owner::Other(path)),
            }
        }
        Ok(text.map_or(Owner::Nobody, Owner::Us))
    }
}

fn read_start(path: &Path) -> io::Result<String> {
    io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX))
}

/// Creates the file, unless another has appeared meanwhile.
fn create(folder: &Path, text: &str) -> Result<(), String> {
    let path = folder.join(FILE);
    let temporary = files::temporary_path(&path);
    let written = fs::create_dir_all(folder)
        .and_then(|()| fs::write(&temporary, text))
        .and_then(|()| fs::hard_link(&temporary, &path))
        .and_then(|()| fs::remove_file(&temporary));
    written.map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// Removes the file and its folder.
fn remove(folder: &Path) -> Result<(), String> {
    let path = folder.join(FILE);
    let there = [files::temporary_path(&path), path];
    let removed = there.iter().try_for_each(|path| match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    });
    let removed = removed.and_then(|()| fs::remove_dir(folder));
    removed.map_err(|error| format!("cannot remove {}: {error}", folder.display()))
}

fn refused(registry: &str, found: &Path) -> String {
    format!(
        "{} was not written by this pool, and is left unchanged: remove it, or remove {registry} from \
         registryMirror.registries",
        found.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(folder: &Path, registries: &[&str]) -> Hosts {
        Hosts {
            folder: folder.to_owned(),
            pool: "web/edge".to_owned(),
            address: [127, 0, 0, 1].into(),
            port: 7480,
            registries: registries.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    /// All files below a folder, and empty folders, by their relative paths.
    fn tree(folder: &Path) -> Vec<String> {
        let mut found = Vec::new();
        for registry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            let entries: Vec<_> = match registry.is_dir() {
                true => fs::read_dir(&registry).unwrap().map(|it| it.unwrap().path()).collect(),
                false => Vec::new(),
            };
            found.extend(if entries.is_empty() { vec![registry] } else { entries });
        }
        let relative = |path: PathBuf| path.strip_prefix(folder).unwrap().display().to_string();
        let mut found: Vec<String> = found.into_iter().map(relative).collect();
        found.sort();
        found
    }

    #[test]
    fn files_are_there_while_the_node_is_ready() {
        let folder = tempfile::tempdir().unwrap();
        let own = hosts(folder.path(), &["docker.io", "registry.test:5000"]);
        let none: Vec<String> = Vec::new();
        assert_eq!((own.apply(false), tree(folder.path())), (none.clone(), none.clone()));
        let both = ["docker.io/hosts.toml", "registry.test_5000_/hosts.toml"];
        for _ in 0..2 {
            assert_eq!(own.apply(true), none);
            assert_eq!(tree(folder.path()), both);
        }
        let text = fs::read_to_string(folder.path().join(both[0])).unwrap();
        assert_eq!(
            text,
            "# Written by Shoal for the pool web/edge; changes are lost.\n\
             [host.\"http://127.0.0.1:7480\"]\ncapabilities = [\"pull\", \"resolve\"]\n\
             dial_timeout = \"1s\"\n"
        );
        assert_eq!((own.apply(false), tree(folder.path())), (none.clone(), none));
    }

    /// Whoever runs next takes over what a killed process left: other ports, registries that are no longer
    /// mirrored, files that were half written.
    #[test]
    fn leftovers_are_taken_over() {
        let folder = tempfile::tempdir().unwrap();
        let former = hosts(folder.path(), &["docker.io", "ghcr.io", "quay.io"]);
        assert!(former.apply(true).is_empty());
        fs::write(folder.path().join("quay.io/hosts.toml.tmp"), "half").unwrap();
        fs::create_dir(folder.path().join("k8s.io")).unwrap();
        let next = Hosts { port: 7481, ..hosts(folder.path(), &["docker.io", "k8s.io"]) };
        assert!(next.remove_obsolete().is_empty());
        assert!(next.apply(true).is_empty());
        assert_eq!(tree(folder.path()), ["docker.io/hosts.toml", "k8s.io/hosts.toml"]);
        let text = fs::read_to_string(folder.path().join("docker.io/hosts.toml")).unwrap();
        assert!(text.contains("http://127.0.0.1:7481"), "{text}");
    }

    #[test]
    fn files_of_others_stay() {
        let another = "# Written by Shoal for the pool web/other; changes are lost.\n";
        for (registry, file, text) in [
            ("docker.io", "docker.io/hosts.toml", "server = \"https://own.test\"\n"),
            ("docker.io", "docker.io/hosts.toml", ""),
            ("docker.io", "docker.io/hosts.toml", another),
            // Without a hosts.toml, containerd takes certificates from there.
            ("docker.io", "docker.io/ca.crt", "-----BEGIN CERTIFICATE-----"),
            ("a.test:5000", "a.test_5000_/hosts.toml", "server = \"x\""),
            ("a.test:5000", "a.test:5000/hosts.toml", "server = \"x\""),
            ("docker.io", "docker.io", "a file in the place of a folder"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join(file);
            if file.contains('/') {
                fs::create_dir(path.parent().unwrap()).unwrap();
            }
            fs::write(&path, text).unwrap();
            let own = hosts(folder.path(), &[registry, "quay.io"]);
            for ready in [true, false] {
                let refused = own.apply(ready);
                assert_eq!(refused.len(), 1, "{file}: {refused:?}");
                let named = refused[0].contains(&*path.parent().unwrap().to_string_lossy());
                assert!(
                    named && refused[0].contains(&format!("remove {registry} from")),
                    "{refused:?}"
                );
                assert_eq!(fs::read_to_string(&path).unwrap(), text, "{file}");
                let others = tree(folder.path()).len() - 1;
                assert_eq!(others, usize::from(ready), "the other registry has a mirror: {file}");
            }
            own.remove_obsolete();
            hosts(folder.path(), &[]).remove_obsolete();
            assert_eq!(tree(folder.path()), [file]);
        }
    }
}
