//! Takes the documentation's screenshots from a running cluster: `make pictures`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::{Browser, ClusterSetup, Origin, Process, binary, run, turn, until};

const FOLDER: &str = "../docs/images";
/// Requests the popular objects, so that the pictures show a warm cache.
const WARM_UP: [&str; 4] = ["--duration", "12s", "--shape", "ramp:20..250"];
/// Long enough to fill the page's charts.
const LOAD: &str = "70s";
/// The deadline for the load to finish and write its report.
const REPORT_DEADLINE: Duration = Duration::from_secs(120);
const WIDE: u32 = 1200;
/// The maximum file size of a picture, in bytes.
const PICTURE_BYTES_MAX: usize = 200_000;

fn save_picture(browser: &mut Browser, name: &str, height: u32) {
    let picture = browser.capture_webp(WIDE, height);
    assert!(picture.len() < PICTURE_BYTES_MAX, "{name}: {} bytes", picture.len());
    fs::write(Path::new(FOLDER).join(name), picture).unwrap();
}

#[test]
#[ignore = "writes docs/images, for which it needs two minutes: make pictures"]
fn pictures_for_the_documents() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let Some(mut browser) = Browser::start(folder.path()) else { return };
    fs::create_dir_all(FOLDER).unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 4).start();
    let report = folder.path().join("report.html");
    let describe_load = |flags: &[&str]| {
        let mut load = Command::new(binary("shoal-loadtest"));
        load.args(["run", "--origin", origin.url()]).args(flags);
        for node in 0..4 {
            load.args(["--edge", cluster.edge_url(node)]);
        }
        load
    };
    let warmed = run(&mut describe_load(&WARM_UP));
    assert_eq!(warmed.code, Some(0), "{}{}", warmed.output, warmed.errors);
    let mut load = describe_load(&["--duration", LOAD, "--rate", "250"]);
    load.arg("--html").arg(&report);
    browser.set_width(WIDE);
    browser.open(&format!("{}/", cluster.admin_url("node-0")));
    let load = Process::start(&mut load, &folder.path().join("load.log"));
    browser.await_text("#requests", "2 min ago", REPORT_DEADLINE);
    save_picture(&mut browser, "status-page.webp", 853);
    browser.set_dark_mode(true);
    save_picture(&mut browser, "status-page-dark.webp", 853);
    browser.set_dark_mode(false);
    until("the report is written", REPORT_DEADLINE, || {
        let whole = fs::read_to_string(&report).ok()?.contains("</html>");
        whole.then_some(())
    });
    browser.open(&format!("file://{}", report.display()));
    save_picture(&mut browser, "load-test.webp", 1000);
    drop(load);
}
