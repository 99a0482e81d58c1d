//! PURE. The identities that a node's configuration enables, and their endpoints.
//!
//! Invariants: an identity exists only if the node lists hosts for it. Each identity has one source,
//! selected at start-up; there is no fallback to instance metadata, profiles or static keys.

use std::net::IpAddr;
use std::path::PathBuf;

use http::Uri;
use shoal_http::config::credentials::CloudIdentity;
use shoal_http::site::OriginUrl;
use shoal_http::uri::address::may_be_origin;

use crate::login::secret::Recipient;

const GOOGLE_METADATA_HOST: &str = "metadata.google.internal";
const GOOGLE_TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
const AZURE_AUTHORITY: &str = "https://login.microsoftonline.com";

/// Reads an environment variable.
type VariableReader<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A server that may receive one of the node's identities.
#[derive(Clone, Debug)]
pub struct IdentityHost(Recipient);

impl IdentityHost {
    /// Parses `[SCHEME://]HOST[:PORT]`. The default scheme is `https`, so that a site cannot send the
    /// identity in plain text.
    pub fn parse(entry: &str) -> Option<Self> {
        let scheme = if entry.contains("://") { "" } else { "https://" };
        Recipient::read(&format!("{scheme}{entry}")).map(Self)
    }
}

/// The node's cloud identities; none by default.
#[derive(Clone, Debug, Default)]
pub struct IdentityConfig {
    hosts: Vec<(CloudIdentity, IdentityHost)>,
    pub(super) aws: Option<AwsConfig>,
    /// The URL at which Google's metadata server issues tokens.
    pub(super) google: Option<String>,
    pub(super) azure: Option<AzureConfig>,
}

#[derive(Clone, Debug)]
pub(super) struct AwsConfig {
    pub(super) source: AwsKeySource,
    /// The URL of STS, or of the Pod Identity agent.
    pub(super) endpoint: String,
    pub(super) token_file: PathBuf,
    pub(super) region: Option<String>,
    /// Replaces the regional endpoints of ECR's API.
    pub(super) ecr_endpoint: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AwsKeySource {
    WebIdentity { role_arn: String },
    PodIdentity,
}

#[derive(Clone, Debug)]
pub(super) struct AzureConfig {
    pub(super) token_url: String,
    pub(super) tenant_id: String,
    pub(super) client_id: String,
    pub(super) token_file: PathBuf,
}

impl IdentityConfig {
    /// Enables an identity for `hosts`, with the variables that the cloud sets in a pod. Without hosts,
    /// the identity stays disabled and no variable is read.
    ///
    /// # Errors
    /// When a variable is missing or invalid, with the remedy.
    pub fn enable(
        &mut self,
        cloud: CloudIdentity,
        hosts: Vec<IdentityHost>,
        variables: VariableReader<'_>,
    ) -> Result<(), String> {
        if hosts.is_empty() {
            return Ok(());
        }
        let variables = |name: &str| variables(name).filter(|value| !value.trim().is_empty());
        match cloud {
            CloudIdentity::Aws => self.aws = Some(read_aws_config(&variables)?),
            CloudIdentity::Google => self.google = Some(read_google_url(&variables)?),
            CloudIdentity::Azure => self.azure = Some(read_azure_config(&variables)?),
        }
        self.hosts.extend(hosts.into_iter().map(|host| (cloud, host)));
        Ok(())
    }

    /// Checks that the node allows `server` to receive an identity.
    pub(super) fn check_host(
        &self,
        cloud: CloudIdentity,
        server: &OriginUrl,
    ) -> Result<(), String> {
        if self.hosts.iter().any(|(own, host)| *own == cloud && host.0.matches(server)) {
            return Ok(());
        }
        let name = cloud.name();
        Err(format!(
            "this node does not send its {name} identity to {server}; to allow it, add \"{server}\" to \
             identity.{name}_hosts in the configuration of every node"
        ))
    }
}

fn read_aws_config(variables: VariableReader<'_>) -> Result<AwsConfig, String> {
    let region = variables("AWS_REGION").or_else(|| variables("AWS_DEFAULT_REGION"));
    let web_identity = variables("AWS_ROLE_ARN").zip(variables("AWS_WEB_IDENTITY_TOKEN_FILE"));
    let (source, endpoint, token_file) = if let Some((role_arn, token_file)) = web_identity {
        // `AWS_ENDPOINT_URL` is ignored: clients set it to the address of the cache.
        let endpoint = read_endpoint(variables, "AWS_ENDPOINT_URL_STS")?;
        let endpoint = endpoint.unwrap_or_else(|| match &region {
            Some(region) => format_aws_endpoint("sts", region),
            None => "https://sts.amazonaws.com".to_owned(),
        });
        (AwsKeySource::WebIdentity { role_arn }, endpoint, token_file)
    } else {
        let endpoint = read_endpoint(variables, "AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
        let (endpoint, token_file) =
            endpoint.zip(variables("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")).ok_or(
                "the environment has neither AWS_ROLE_ARN with AWS_WEB_IDENTITY_TOKEN_FILE, nor \
                 AWS_CONTAINER_CREDENTIALS_FULL_URI with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE; on EKS, \
                 give the ServiceAccount a role and then delete the pod",
            )?;
        (AwsKeySource::PodIdentity, endpoint, token_file)
    };
    let ecr_endpoint = read_endpoint(variables, "AWS_ENDPOINT_URL_ECR")?;
    Ok(AwsConfig { source, endpoint, token_file: token_file.into(), region, ecr_endpoint })
}

/// The URL of an AWS service in a region.
pub(super) fn format_aws_endpoint(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

fn read_google_url(variables: VariableReader<'_>) -> Result<String, String> {
    let host = variables("GCE_METADATA_HOST").unwrap_or_else(|| GOOGLE_METADATA_HOST.to_owned());
    let url = format!("http://{host}{GOOGLE_TOKEN_PATH}");
    if url.parse::<Uri>().is_ok() && !host.contains(['/', '@', '?', '#']) {
        Ok(url)
    } else {
        Err("GCE_METADATA_HOST is invalid; expected HOST or HOST:PORT".to_owned())
    }
}

fn read_azure_config(variables: VariableReader<'_>) -> Result<AzureConfig, String> {
    let require = |name: &str| {
        variables(name).ok_or_else(|| {
            format!(
                "the environment has no {name}; on AKS, annotate the ServiceAccount with \
                 azure.workload.identity/client-id, and label the pods azure.workload.identity/use=true"
            )
        })
    };
    let client_id = require("AZURE_CLIENT_ID")?;
    let tenant_id = require("AZURE_TENANT_ID")?;
    let token_file = require("AZURE_FEDERATED_TOKEN_FILE")?.into();
    let authority = read_endpoint(variables, "AZURE_AUTHORITY_HOST")?;
    let authority = authority.as_deref().unwrap_or(AZURE_AUTHORITY).trim_end_matches('/');
    let token_url = format!("{authority}/{tenant_id}/oauth2/v2.0/token");
    Ok(AzureConfig { token_url, tenant_id, client_id, token_file })
}

/// Reads the URL of an endpoint. Endpoints receive the pod's token, so plain HTTP is allowed only
/// for local addresses.
fn read_endpoint(variables: VariableReader<'_>, name: &str) -> Result<Option<String>, String> {
    let Some(text) = variables(name) else { return Ok(None) };
    let url: Uri = text.parse().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost"
        || host.parse().is_ok_and(|it: IpAddr| it.is_loopback() || !may_be_origin(it));
    let is_protected = match url.scheme_str() {
        Some("https") => true,
        Some("http") => is_local,
        _ => false,
    };
    if !is_protected || text.contains('@') {
        return Err(format!(
            "{name} is invalid; expected an https:// URL without a password, or http:// with a loopback \
             or link-local address"
        ));
    }
    Ok(Some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB_IDENTITY: &str = "AWS_ROLE_ARN=r AWS_WEB_IDENTITY_TOKEN_FILE=/t";
    const POD_IDENTITY: &str =
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=/t AWS_CONTAINER_CREDENTIALS_FULL_URI";

    fn enable(
        cloud: CloudIdentity,
        hosts: &str,
        variables: &str,
    ) -> Result<IdentityConfig, String> {
        let hosts = hosts.split_whitespace().map(|it| IdentityHost::parse(it).unwrap()).collect();
        let read = |name: &str| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
        };
        let mut config = IdentityConfig::default();
        config.enable(cloud, hosts, &read).map(|()| config)
    }

    #[test]
    fn variables_alone_enable_no_identity() {
        assert!(enable(CloudIdentity::Aws, "", WEB_IDENTITY).unwrap().aws.is_none());
        assert!(enable(CloudIdentity::Google, "", "").unwrap().google.is_none());
        assert!(enable(CloudIdentity::Azure, "", "").unwrap().azure.is_none());
    }

    #[test]
    fn a_host_without_a_scheme_means_https_on_its_port() {
        let hosts = "store.test *.pkg.test own.test:5000 http://lab.test";
        let config = enable(CloudIdentity::Google, hosts, "").unwrap();
        for (scheme, authority, is_allowed) in [
            ("https", "store.test", true),
            ("https", "eu.pkg.test", true),
            ("https", "own.test:5000", true),
            ("http", "lab.test", true),
            ("http", "store.test", false),
            ("http", "store.test:443", false),
            ("https", "store.test:8443", false),
            ("http", "own.test:5000", false),
            ("https", "store.test.other.test", false),
        ] {
            let server = OriginUrl {
                scheme: scheme.parse().unwrap(),
                authority: authority.parse().unwrap(),
            };
            let checked = config.check_host(CloudIdentity::Google, &server);
            assert_eq!(checked.is_ok(), is_allowed, "{server}");
            assert!(config.check_host(CloudIdentity::Aws, &server).is_err(), "{server}");
        }
        for invalid in ["*", "ftp://a.test", "a.test/path", "me:password@a.test"] {
            assert!(IdentityHost::parse(invalid).is_none(), "{invalid}");
        }
    }

    #[test]
    fn aws_keys_come_from_the_endpoint_that_the_variables_select() {
        let agent = "http://169.254.170.23/v1/c";
        let agent_v6 = "http://[fd00:ec2::23]/v1/c";
        for (variables, expected) in [
            (format!("{WEB_IDENTITY} AWS_ENDPOINT_URL=http://cache"), "https://sts.amazonaws.com"),
            (
                format!("{WEB_IDENTITY} AWS_REGION=cn-north-1"),
                "https://sts.cn-north-1.amazonaws.com.cn",
            ),
            (format!("{WEB_IDENTITY} AWS_ENDPOINT_URL_STS=https://s.test"), "https://s.test"),
            (format!("{POD_IDENTITY}={agent}"), agent),
            (format!("{POD_IDENTITY}={agent_v6}"), agent_v6),
        ] {
            let aws = enable(CloudIdentity::Aws, "a.test", &variables).unwrap().aws.unwrap();
            assert_eq!(aws.endpoint, expected);
            assert_eq!(aws.source == AwsKeySource::PodIdentity, expected.starts_with("http:"));
        }
    }

    #[test]
    fn missing_and_unsafe_variables_are_errors() {
        for (cloud, variables, phrase) in [
            (CloudIdentity::Aws, "AWS_ROLE_ARN=r".to_owned(), "AWS_WEB_IDENTITY_TOKEN_FILE"),
            (CloudIdentity::Aws, format!("{POD_IDENTITY}=http://a.test/"), "FULL_URI is invalid"),
            (CloudIdentity::Aws, format!("{POD_IDENTITY}=https://a:hunter2@a.test"), "is invalid"),
            (CloudIdentity::Google, "GCE_METADATA_HOST=http://a.test".to_owned(), "HOST:PORT"),
            (CloudIdentity::Azure, "AZURE_CLIENT_ID=c".to_owned(), "no AZURE_TENANT_ID"),
        ] {
            let error = enable(cloud, "a.test", &variables).unwrap_err();
            assert!(error.contains(phrase) && !error.contains("hunter2"), "{error}");
        }
    }
}
