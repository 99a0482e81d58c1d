//! The load of `web_site`: one visit after another, by HTTPS through the ingress proxy. A visit loads
//! public pages and private account pages at once, and then the script of every release that any page
//! has named so far, as open tabs do. It judges only the bodies that `shop` wrote.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use crate::ingress::{HOST, IngressProxy};
use crate::kube::ProofStopwatch;

/// The number of public pages, and of account pages, per visit.
pub(crate) const PAGES: usize = 8;
const ACCOUNT_PAGES: usize = 12;
const PAUSE: Duration = Duration::from_millis(150);
/// The visits end after this many seconds, even if their step does not.
const VISITS_S_MAX: f64 = 1_200.0;

/// A page that a visitor got.
#[derive(Clone, Debug)]
pub(crate) struct ShopPage {
    /// Whether the cache may share it.
    pub(crate) is_public: bool,
    pub(crate) release: u32,
    pub(crate) pod: String,
    /// Differs for each response of the origin.
    pub(crate) response_id: String,
}

/// What one visit got.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShopVisit {
    pub(crate) pages: Vec<ShopPage>,
    /// The releases whose scripts arrived.
    pub(crate) scripts: BTreeSet<u32>,
    /// Whether an account page lacked a script that no visit had got yet. `docs/deployments.md` allows
    /// that while old pods answer beside new ones.
    pub(crate) lacks_new_script: bool,
    pub(crate) failures: Vec<String>,
}

/// The visits so far.
#[derive(Default)]
pub(crate) struct ShopVisitors(Mutex<Vec<ShopVisit>>);

impl ShopVisitors {
    /// Visits the site while `act` runs.
    pub(crate) fn visit_during<T>(&self, proxy: &IngressProxy, act: impl FnOnce() -> T) -> T {
        // The visits end when `act` returns or panics.
        let (acting, ended) = channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || self.visit_until(proxy, &ended));
            let _acting = acting;
            act()
        })
    }

    fn visit_until(&self, proxy: &IngressProxy, ended: &Receiver<()>) {
        let watch = ProofStopwatch::start();
        let mut loaded = BTreeSet::new();
        while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout)
            && watch.seconds() < VISITS_S_MAX
        {
            let visit = visit(&loaded, |paths| fetch(proxy, paths));
            loaded.extend(&visit.scripts);
            self.0.lock().unwrap().push(visit);
        }
    }

    /// The number of the first visit that has certainly not begun yet.
    pub(crate) fn mark(&self) -> usize {
        self.0.lock().unwrap().len() + 1
    }

    /// The completed visits, starting at number `from`.
    pub(crate) fn list_since(&self, from: usize) -> Vec<ShopVisit> {
        self.0.lock().unwrap().get(from..).unwrap_or_default().to_vec()
    }
}

/// The bodies, and a line `status CODE URL` per request, in any order; or curl's error.
fn fetch(proxy: &IngressProxy, paths: &[String]) -> String {
    let urls: Vec<String> = paths.iter().map(|path| format!("https://{HOST}{path}")).collect();
    let options = ["--parallel", "--write-out", "\nstatus %{http_code} %{url}\n"];
    let args: Vec<&str> = options.into_iter().chain(urls.iter().map(String::as_str)).collect();
    proxy.curl(&args).unwrap_or_else(|error| error)
}

/// Makes one visit. `loaded` has the releases whose scripts earlier visits got.
fn visit(loaded: &BTreeSet<u32>, mut fetch: impl FnMut(&[String]) -> String) -> ShopVisit {
    let text = fetch(&[format!("/page/[1-{PAGES}]"), format!("/account/[1-{ACCOUNT_PAGES}]")]);
    let pages: Vec<ShopPage> = text.lines().filter_map(parse_page).collect();
    let mut visit = ShopVisit::default();
    if pages.len() != PAGES + ACCOUNT_PAGES {
        let is_odd = |line: &&str| parse_page(line).is_none() && !line.starts_with("status 200 ");
        let odd: Vec<&str> = text.lines().filter(|line| !line.is_empty()).filter(is_odd).collect();
        visit.failures.push(format!("only {} pages: {}", pages.len(), odd.join(" | ")));
    }
    let wanted: BTreeSet<u32> = pages.iter().map(|it| it.release).chain(loaded.clone()).collect();
    let paths: Vec<String> = wanted.iter().map(|it| format!("/assets/app-{it}.js")).collect();
    let text = fetch(&paths);
    visit.scripts =
        text.lines().filter_map(|it| it.strip_prefix("script ")?.parse().ok()).collect();
    for release in wanted.difference(&visit.scripts) {
        let is_public = pages.iter().any(|page| page.is_public && page.release == *release);
        let is_not_found = text.contains(&format!("404 https://{HOST}/assets/app-{release}.js"));
        if is_not_found && !is_public && !loaded.contains(release) {
            visit.lacks_new_script = true;
        } else {
            visit.failures.push(format!("the script of release {release} is missing: {text:?}"));
        }
    }
    ShopVisit { pages, ..visit }
}

/// A page counts only if the application knew that the visitor uses HTTPS.
fn parse_page(line: &str) -> Option<ShopPage> {
    let words: Vec<&str> = line.split(' ').collect();
    let [kind @ ("page" | "account"), release, pod, "https", id] = words[..] else { return None };
    Some(ShopPage {
        is_public: kind == "page",
        release: release.parse().ok()?,
        pod: pod.to_owned(),
        response_id: id.to_owned(),
    })
}

#[test]
fn a_visit_fails_for_a_wrong_page_or_a_script_that_must_be_there() {
    let not_found = format!("script 1\nstatus 404 https://{HOST}/assets/app-2.js\n");
    for (case, public, loaded, scripts, expected) in [
        ("complete", "page 1 a https x\n", vec![1], "script 1\nscript 2\n", (0, false)),
        ("without the scheme", "page 1 a http x\n", vec![1], "script 1\nscript 2\n", (1, false)),
        ("an open tab", "page 2 a https x\n", vec![1], "script 2\n", (1, false)),
        ("a cached page", "page 2 a https x\n", vec![1], &not_found, (1, false)),
        ("loaded before", "page 1 a https x\n", vec![1, 2], &not_found, (1, false)),
        ("an error", "page 1 a https x\n", vec![1], "script 1\n", (1, false)),
        ("only on new pods", "page 1 a https x\n", vec![1], &not_found, (0, true)),
    ] {
        let pages = public.repeat(PAGES) + &"account 2 b https y\n".repeat(ACCOUNT_PAGES);
        let mut responses = [pages, scripts.to_owned()].into_iter();
        let found = visit(&loaded.into_iter().collect(), |_| responses.next().unwrap());
        assert_eq!((found.failures.len(), found.lacks_new_script), expected, "{case}");
    }
}
