//! Runs the tests in `jobmanager/dashboard/tests`, which use the dashboard of a secured cluster in Chromium.

use std::path::Path;
use std::process::Command;

use weir_testkit::programs::installed;

use super::Site;

#[test]
fn dashboard_works_in_a_browser_behind_a_proxy() {
    let Some(playwright) = installed("playwright") else { return };
    let site = Site::start(&[]);
    let viewer = site.token("vera", &["viewer:default"]);
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../jobmanager/dashboard/tests");
    for file in ["units.test.js", "pages.test.js"] {
        let output = Command::new("node")
            .arg(tests.join(file))
            .env("WEIR_TEST_PLAYWRIGHT", &playwright)
            .env("WEIR_TEST_ORIGIN", format!("http://{}", site.cluster.http_address("jobmanager")))
            .env("WEIR_TEST_TOKEN", &site.admin)
            .env("WEIR_TEST_VIEWER_TOKEN", &viewer)
            .output()
            .expect("Node.js starts");
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{file}: {text}");
    }
}
