//! Turns a visit into a request: the client logs in, spells and signs it, and a load balancer adds its
//! forwarding information.

use std::net::Ipv4Addr;

use serde_json::Value;

use super::manual::{is_signed, trusts_proxies};
use super::plan::{Approach, Login, PageVisit, SignedScope};
use super::spelling::Oddity;
use super::stage::{PageExchange, SiteStage};
use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::compression::decode_response;
use crate::guards::{SignatureTerms, add_signature};
use crate::wire::WireRequest;

/// Clients use TLS only through a load balancer that the site trusts.
pub(super) fn is_secure(site: &Value, visit: &PageVisit) -> bool {
    let is_balanced = !matches!(visit.approach, Approach::Direct | Approach::Chain);
    visit.wants_tls && is_balanced && trusts_proxies(site)
}

/// The host that a client means, in its usual spelling.
pub(super) fn choose_host(stage: &SiteStage, visit: &PageVisit) -> String {
    format!("{}{}", if visit.uses_alias { "www." } else { "" }, stage.host())
}

pub(super) fn name_child_host(stage: &SiteStage) -> String {
    format!("child{}.test", stage.run)
}

/// The URL of a visit, as the client spells it.
pub(super) fn spell_url(stage: &SiteStage, visit: &PageVisit) -> String {
    let is_secure = is_secure(&stage.current_site(), visit);
    let host = visit.host.spell(&choose_host(stage, visit), is_secure);
    format!("{}://{host}{}", name_scheme(is_secure), compose_request(stage, visit).target)
}

fn name_scheme(is_secure: bool) -> &'static str {
    if is_secure { "https" } else { "http" }
}

fn compose_request(stage: &SiteStage, visit: &PageVisit) -> WireRequest {
    let mut request = WireRequest::new(visit.method, &visit.path.spell(&stage.paths[visit.page]));
    if !visit.query.is_empty() {
        request.add_parameter(visit.query);
    }
    // Each browser has an analytics cookie of its own.
    let serial = stage.state.lock().events.len().to_string();
    for (name, value) in visit.headers.iter().filter_map(|line| line.split_once(": ")) {
        request.headers.append(name, &value.replace("{serial}", &serial));
    }
    let token = stage.token(visit.person);
    let headers = &mut request.headers;
    match stage.plan.login {
        _ if visit.person.is_guest() || visit.method == "PURGE" => {}
        Login::Bearer => headers.set("authorization", format!("Bearer {token}")),
        Login::Connection(scheme) => headers.set("authorization", format!("{scheme} {token}")),
        Login::Cookie => headers.append("cookie", &format!("session={token}")),
        Login::Header(name) => headers.set(name, token),
        Login::Parameter(name) => request.add_parameter(&format!("{name}={token}")),
    }
    visit.oddities.iter().for_each(|oddity| oddity.apply(&mut request));
    for (_, value) in request.headers.0.iter_mut().filter(|(_, value)| value.contains('{')) {
        *value = stage.fill_in(value);
    }
    request
}

fn sign_request(
    stage: &SiteStage,
    site: &Value,
    visit: &PageVisit,
    request: &WireRequest,
) -> WireRequest {
    let own = stage.paths[visit.page].split('/').nth(1).unwrap();
    // The forms alternate. The first covers one URL, and the others a prefix.
    let serial = (stage.plan.seed as usize + visit.page + visit.node) as u128;
    let (host, directory, form) = match visit.signed {
        _ if !is_signed(site) || visit.method == "PURGE" => return request.clone(),
        SignedScope::Nothing => return request.clone(),
        SignedScope::Page if visit.path.decoy.is_empty() => {
            (choose_host(stage, visit), own, serial)
        }
        SignedScope::Page => (choose_host(stage, visit), own, 0),
        SignedScope::Directory(other) => (choose_host(stage, visit), other, 1 + serial % 2),
        SignedScope::OtherSite => ("neighbour.test".to_owned(), own, serial),
    };
    let base = format!("{}://{host}", name_scheme(is_secure(site, visit)));
    add_signature(request, &SignatureTerms::valid(base, format!("/{directory}/"), form))
}

/// The header of version 2 of the PROXY protocol, with the TLS extension if the client uses TLS.
fn write_proxy_header(client: Ipv4Addr, is_secure: bool) -> Vec<u8> {
    let port: u16 = if is_secure { 443 } else { 80 };
    let mut body = [client.octets(), Ipv4Addr::LOCALHOST.octets()].concat();
    body.extend([50_000_u16.to_be_bytes(), port.to_be_bytes()].concat());
    if is_secure {
        body.extend([0x20, 0, 5, 1, 0, 0, 0, 1]);
    }
    [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0"[..], &[body.len() as u8], &body].concat()
}

/// Sends the request of a visit, and returns the exchange.
pub(super) async fn visit_page(
    cluster: &ModelCluster,
    stage: &SiteStage,
    visit: &PageVisit,
) -> PageExchange {
    let site = stage.current_site();
    let request = compose_request(stage, visit);
    let client = stage.address_of(visit.person);
    let is_secure = is_secure(&site, visit);
    let mut sent = sign_request(stage, &site, visit, &request);
    let host = visit.host.spell(&choose_host(stage, visit), is_secure);
    let mut dial = ConnectionParams::new(stage.find_source(visit), cluster.edge(visit.node), host);
    dial.http2 = visit.http2;
    match visit.approach {
        Approach::Direct => {}
        Approach::Chain => dial.host = name_child_host(stage),
        Approach::Relay => dial.preamble = write_proxy_header(client, is_secure),
        Approach::Proxy | Approach::HostProxy => {
            let headers = &mut sent.headers;
            headers.append("x-forwarded-for", &client.to_string());
            headers.append("x-forwarded-proto", name_scheme(is_secure));
            match site["forwarded"]["address_header"].as_str() {
                Some("forwarded") => headers.append("forwarded", &format!("for={client}")),
                Some("x-real-ip") => headers.set("x-real-ip", client.to_string()),
                _ => {}
            }
            if visit.approach == Approach::HostProxy {
                headers.append("x-forwarded-host", &dial.host);
            }
        }
    }
    let body = if visit.oddities.contains(&Oddity::Body) { "a=body" } else { "" };
    let response = decode_response(send_request(&dial, &sent, body.to_owned()).await);
    PageExchange { visit: visit.clone(), round: stage.state.lock().round, request, response }
}
