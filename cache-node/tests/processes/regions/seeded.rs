//! Checks under partitions, kills and restores that no region serves a page after its purge has succeeded.
//!
//! Three clusters form a chain, and clients read at every node all the time. A seed orders the faults and
//! chooses the purges; `REGION_SEEDS=7,8` selects others. The oracle knows only the origin's versions and
//! which purges have succeeded. A restored cluster has lost later purges, so its pages may be older again: at
//! the top for good, and in a region until the next success.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use shoal_demo_origin::rng::Xoshiro256;

use super::rig::{
    DEADLINE, FOLDERS, LinkState, PAGES, PageStates, describe, name_page, report_purge,
    start_origin, start_region, store, try_read, until_regions_follow,
};
use super::{ALL_PAGES, COMPRESS};
use crate::common::{Client, Cluster, Paused, Process, run, until, wide_turn};

const MEMBERS: [&str; 2] = ["super-0", "node-0"];
const READ_PAUSE: Duration = Duration::from_millis(15);
/// Most reads of one client.
const READS_MAX: usize = 100_000;
const PURGES_PER_FAULT: usize = 3;

type PageVersions = [u64; PAGES * FOLDERS.len()];

#[derive(Clone, Copy, Debug)]
enum RegionFault {
    /// The link above a layer is severed while a purge runs.
    Sever(usize),
    /// All members of a layer are killed while a purge runs, and start again.
    Kill(usize),
    /// A layer returns to a snapshot of its disks from before some purges.
    Restore(usize),
}

/// What clients may get.
#[derive(Default)]
struct PromiseOracle {
    /// The oldest version that each layer may serve.
    floors: Mutex<[PageVersions; 3]>,
    /// Counts the restores, which void the floors that running reads have noted.
    restores: AtomicU64,
    /// Reads of pages that had been purged.
    checked: AtomicU64,
    violations: Mutex<Vec<String>>,
}

impl PromiseOracle {
    fn check_read(&self, layer: usize, edge: &mut Client, page: usize, language: &str) {
        let restores = self.restores.load(SeqCst);
        let floor = self.floors.lock().unwrap()[layer][page];
        let Some((version, _)) = try_read(edge, page, language) else { return };
        self.checked.fetch_add((floor > 0).into(), SeqCst);
        if version < floor && restores == self.restores.load(SeqCst) {
            let text = format!(
                "layer {layer} served version {version} of {}, not {floor}",
                name_page(page)
            );
            self.violations.lock().unwrap().push(text);
        }
    }
}

struct SeededRun<'a> {
    layers: [&'a Cluster; 3],
    /// The links above layers 1 and 2.
    links: [Arc<LinkState>; 2],
    pages: &'a PageStates,
    oracle: &'a PromiseOracle,
    rng: Xoshiro256,
    /// The members that were started again.
    revived: [Vec<Process>; 3],
}

impl SeededRun<'_> {
    fn draw(&mut self, count: usize) -> usize {
        self.rng.below(count)
    }

    /// Changes some pages and purges them, while `meanwhile` runs. Returns whether the purge has succeeded.
    fn purge_during(&mut self, meanwhile: impl FnOnce(&mut Self)) -> bool {
        let page = self.draw(ALL_PAGES.end);
        let url = format!("{{}}{}", name_page(page));
        let tag = format!("tag-{}", page % PAGES);
        // All purges are hard: a soft one allows stale copies while a parent fails.
        let (arguments, covered): (_, Vec<_>) = match self.draw(8) {
            0..=2 => (vec![&*url], vec![page]),
            3 | 4 => {
                let covered = ALL_PAGES.filter(|it| it / PAGES == page / PAGES);
                (vec!["--prefix", &url[..url.len() - 1]], covered.collect())
            }
            5 | 6 => {
                let covered = ALL_PAGES.filter(|it| it % PAGES == page % PAGES);
                (vec!["--site", "default", "--tag", &tag], covered.collect())
            }
            _ => (vec!["--site", "default", "--yes"], ALL_PAGES.collect()),
        };
        let changed: Vec<_> =
            covered.iter().map(|page| (*page, self.pages.change(*page))).collect();
        let (layers, oracle) = (self.layers, self.oracle);
        thread::scope(|scope| {
            let purging = scope.spawn(|| {
                let has_succeeded = report_purge(layers[0], &arguments)["position"].is_u64();
                println!("purge {arguments:?}: {has_succeeded}");
                if has_succeeded {
                    let mut floors = oracle.floors.lock().unwrap();
                    changed.iter().for_each(|(page, version)| floors[0][*page] = *version);
                    // A region confirms purges in their order.
                    *floors = [floors[0]; 3];
                    drop(floors);
                    for layer in (0..3).rev() {
                        oracle.check_read(layer, &mut layers[layer].edge(0), page, "en");
                    }
                }
                has_succeeded
            });
            meanwhile(self);
            purging.join().unwrap()
        })
    }

    /// Purges until some purges have succeeded.
    fn purge_calmly(&mut self) {
        for _ in 0..PURGES_PER_FAULT {
            until("a purge succeeds", DEADLINE, || self.purge_during(|_| {}).then_some(()));
        }
    }

    fn kill(&mut self, layer: usize) {
        if self.revived[layer].is_empty() {
            MEMBERS.iter().for_each(|name| self.layers[layer].kill(name));
        }
        self.revived[layer].clear();
    }

    fn revive(&mut self, layer: usize) {
        self.revived[layer] = MEMBERS.map(|name| self.layers[layer].launch(name)).into();
        MEMBERS.iter().for_each(|name| self.layers[layer].until_ready(name));
    }

    fn restore(&mut self, layer: usize) {
        let cluster = self.layers[layer];
        let pids = match &self.revived[layer][..] {
            [] => MEMBERS.map(|name| cluster.pid(name)).into(),
            revived => revived.iter().map(Process::pid).collect::<Vec<_>>(),
        };
        let saved_floors = self.oracle.floors.lock().unwrap()[layer];
        // The node first, so that it has seen nothing that the super-node's snapshot lacks.
        let paused: Vec<_> = pids.into_iter().rev().map(Paused::new).collect();
        for data in MEMBERS.iter().rev().map(|name| cluster.member_data(name)) {
            let copied =
                run(Command::new("cp").arg("-a").arg(&data).arg(data.with_extension("saved")));
            assert_eq!(copied.code, Some(0), "{}", copied.errors);
        }
        drop(paused);
        // The log must get further than it will be soon after the restore.
        (0..2).for_each(|_| self.purge_calmly());
        self.kill(layer);
        for data in MEMBERS.map(|name| cluster.member_data(name)) {
            fs::remove_dir_all(&data).unwrap();
            fs::rename(data.with_extension("saved"), data).unwrap();
        }
        self.oracle.floors.lock().unwrap()[layer..].fill(saved_floors);
        self.oracle.restores.fetch_add(1, SeqCst);
        self.revive(layer);
    }

    fn inject(&mut self, fault: RegionFault) {
        println!("{fault:?}");
        match fault {
            RegionFault::Sever(layer) => {
                self.links[layer - 1].is_severed.store(true, SeqCst);
                let lasting = Duration::from_millis(500 + self.draw(1_500) as u64);
                self.purge_during(|run| {
                    thread::sleep(lasting);
                    run.links[layer - 1].is_severed.store(false, SeqCst);
                });
            }
            RegionFault::Kill(layer) => {
                let delay = Duration::from_millis(self.draw(150) as u64);
                self.purge_during(|run| {
                    thread::sleep(delay);
                    run.kill(layer);
                    run.revive(layer);
                });
            }
            RegionFault::Restore(layer) => self.restore(layer),
        }
        self.purge_calmly();
    }

    fn run_seed(&mut self, seed: u64) {
        use RegionFault::{Kill, Restore, Sever};
        self.rng = Xoshiro256::new(seed, 0);
        let mut faults =
            [Sever(1), Sever(2), Kill(self.draw(3)), Restore(0), Restore(1 + self.draw(2))];
        self.purge_calmly();
        self.rng.shuffle(&mut faults);
        for fault in faults {
            self.inject(fault);
        }
    }

    /// Plants a bug in the middle layer. Returns the violations that it causes.
    fn run_planted_bug(&mut self) -> Vec<String> {
        self.links[0].confirms_early.store(true, SeqCst);
        for _ in 0..10 {
            ALL_PAGES.for_each(|page| _ = store(self.layers[2], 0, page));
            self.links[1].is_severed.store(true, SeqCst);
            self.purge_during(|run| {
                thread::sleep(Duration::from_secs(3));
                run.links[1].is_severed.store(false, SeqCst);
            });
            let found = self.oracle.violations.lock().unwrap().clone();
            if !found.is_empty() {
                return found;
            }
        }
        Vec::new()
    }
}

/// Ends the clients, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool, [Arc<LinkState>; 2]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
        self.1.iter().for_each(|link| link.is_severed.store(false, SeqCst));
    }
}

#[test]
fn no_layer_serves_a_page_after_its_purge_and_a_planted_bug_is_found() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let top =
        describe(folder.path(), "top", origin.url(), &["regions=[\"eu\"]"]).members(1, 1).start();
    let (eu, upper) = start_region(&top, "eu", 1, &["regions=[\"paris\"]", COMPRESS]);
    let direct = format!("more_origins=[{:?}]", origin.url());
    let (paris, lower) = start_region(&eu, "paris", 1, &["ttl.forced_s=600", &direct]);
    until_regions_follow(&top);

    let oracle = &PromiseOracle::default();
    let is_over = &AtomicBool::new(false);
    let layers = [&top, &eu, &paris];
    let links = [upper, lower];
    thread::scope(|scope| {
        let _stop = StopOnDrop(is_over, links.clone());
        for (layer, language) in [(0, "en"), (1, "en"), (2, "en"), (2, "de")] {
            let mut edge = layers[layer].edge(0);
            scope.spawn(move || {
                for page in ALL_PAGES.cycle().take(READS_MAX).take_while(|_| !is_over.load(SeqCst))
                {
                    oracle.check_read(layer, &mut edge, page, language);
                    thread::sleep(READ_PAUSE);
                }
            });
        }
        let rng = Xoshiro256::new(0, 0);
        let mut run =
            SeededRun { layers, links, pages: &pages, oracle, rng, revived: Default::default() };
        for seed in std::env::var("REGION_SEEDS").unwrap_or("1".to_owned()).split(',') {
            run.run_seed(seed.parse().unwrap());
            assert_eq!(*oracle.violations.lock().unwrap(), [""; 0], "seed {seed}");
        }
        let checked = oracle.checked.load(SeqCst);
        assert!(checked > 100, "only {checked} reads followed a purge");
        let found = run.run_planted_bug();
        println!("{checked} reads followed a purge; the planted bug: {:?}", found.first());
        assert!(!found.is_empty(), "the planted bug was not found");
    });
}
