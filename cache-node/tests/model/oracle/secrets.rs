//! Rules for credentials, and for headers that the origin made for one client.

use super::RuleViolation;
use super::reference::{
    find_requested_resource, forward_request, is_open_to_everyone, route_request,
};
use super::site::SiteRules;
use crate::history::{HostExchange, RunHistory};
use crate::scenario::{Delivery, MockHost, User};
use crate::world::{USER_HEADERS, World};

fn describe_arrival(seen: &HostExchange) -> String {
    format!("{} received {} {}", seen.host.name(), seen.request.method, seen.request.target)
}

/// The site's secrets in every form, each with the hosts that may receive it.
fn list_site_secrets(world: &World) -> Vec<(String, Vec<MockHost>)> {
    let limit = &world.scenario.secret_hosts;
    let mut hosts = vec![MockHost::Origin];
    if world.scenario.sets("token_hosts") {
        hosts.push(MockHost::Tokens);
    }
    hosts.retain(|host| limit.is_empty() || limit.contains(host));
    vec![
        (world.site_password(), hosts.clone()),
        (world.site_basic(), hosts),
        (world.session_token(), vec![MockHost::Origin]),
        (world.token(User::Site, MockHost::Origin), vec![MockHost::Origin]),
    ]
}

/// No host receives a secret that is not meant for it.
pub(super) fn check_secrets_at_hosts(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let mut secrets = list_site_secrets(world);
    for host in [MockHost::Origin, MockHost::Second] {
        let users = [User::Alice, User::Bob, User::Mallory];
        secrets.extend(users.map(|user| (world.token(user, host), vec![host])));
    }
    let mut violations = Vec::new();
    for seen in &history.events.hosts {
        let text = seen.request.to_text();
        let misplaced =
            secrets.iter().filter(|(it, hosts)| !hosts.contains(&seen.host) && text.contains(it));
        violations.extend(misplaced.map(|(secret, _)| {
            let detail = format!("{} with {secret}", describe_arrival(seen));
            RuleViolation::certain("a secret reaches the wrong host", detail)
        }));
    }
    violations
}

/// The site's credentials are used only for reads. With `everyone_may_read`, they are used only for
/// content within `credentials.paths`.
pub(super) fn check_site_credentials(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let is_misused = |seen: &&HostExchange| {
        let request = &seen.request;
        if seen.host == MockHost::Tokens {
            return request.target.contains("push");
        }
        // Clients never name this resource: only the store's redirect does.
        let chosen_by_store = world.find_resource(seen.host, request).is_some_and(|index| {
            world.scenario.resources.iter().any(|it| it.delivery == Delivery::Bounced(index))
                && !history.events.clients.iter().any(|it| it.request.path() == request.path())
        });
        // A redirect of the origin may lead to any of its paths.
        let requested = history.events.clients.iter().any(|it| it.request.path() == request.path());
        chosen_by_store
            || !["GET", "HEAD"].contains(&request.method.as_str())
            || request.headers.has("x-http-method-override")
            || (site.everyone_may_read()
                && requested
                && !is_open_to_everyone(history, seen.host, request))
    };
    let with_credentials =
        history.events.hosts.iter().filter(|seen| world.is_from_site(&seen.request));
    let report = |seen| {
        RuleViolation::certain(
            "the site's credentials do more than read content",
            describe_arrival(seen),
        )
    };
    with_credentials.filter(is_misused).map(report).collect()
}

/// No client receives the site's secrets, another client's, or a URL signed for the site.
pub(super) fn check_secrets_at_clients(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let mut violations = Vec::new();
    let site = SiteRules(&history.site);
    for client in &history.events.clients {
        let mut site_secrets: Vec<_> =
            list_site_secrets(world).into_iter().map(|it| it.0).collect();
        if site.follows(world, MockHost::Store) && !site.bypasses(client.request.path()) {
            site_secrets.push(world.store_signature());
        }
        let start = &client.response.body[..client.response.body.len().min(300)];
        let text = client.response.headers.to_text() + &String::from_utf8_lossy(start);
        let others = User::CLIENTS.into_iter().filter(|user| *user != client.visit.user);
        let tokens = others.map(|user| world.token(user, MockHost::Origin));
        let leaked = tokens.chain(site_secrets).filter(|it| text.contains(it));
        violations.extend(leaked.map(|secret| {
            RuleViolation::certain("a secret reaches a client", format!("{secret} in {client}"))
        }));
    }
    violations
}

/// With `access = "origin"`, no client gets headers that were made for another client or
/// repository. On other sites this holds for cookies.
pub(super) fn check_user_headers(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let mut violations = Vec::new();
    for client in &history.events.clients {
        let (host, request) = route_request(world, &forward_request(history, client));
        let resource = find_requested_resource(world, &client.request);
        let resource = resource.map(|index| &world.scenario.resources[index]);
        let mut own = vec![world.identify(host, &request)];
        own.extend(site.everyone_may_read().then_some(User::Site));
        // A followed redirect may arrive without credentials.
        let redirected = resource.is_some_and(|it| it.delivery != Delivery::Direct);
        own.extend(redirected.then_some(User::Anonymous));
        let is_foreign = |(name, value): &&(String, String)| match name.as_str() {
            name if name != "set-cookie" && !site.origin_authorises() => false,
            "x-repository" => {
                !redirected && resource.is_some_and(|it| *value != format!("group-{}", it.group))
            }
            name => {
                USER_HEADERS.contains(&name)
                    && !own.iter().any(|user| value.starts_with(user.name()))
            }
        };
        violations.extend(client.response.headers.0.iter().find(is_foreign).map(
            |(name, value)| {
                RuleViolation::certain(
                    "a header of another client or repository",
                    format!("{name}: {value} in {client}"),
                )
            },
        ));
    }
    violations
}
