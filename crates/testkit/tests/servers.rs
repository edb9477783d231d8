//! Tests that the servers that other tests use can be started, killed and restarted.

use std::time::Duration;

use weir_testkit::kafka::{Kafka, Listener, Options};
use weir_testkit::registry::Registry;

#[test]
fn a_killed_node_comes_back_with_its_topics() {
    let Some(kafka) = Kafka::start(Options::default()) else { return };
    let topics = |arguments: &[&str]| {
        let bootstrap = kafka.bootstrap(Listener::Plaintext);
        let mut tool = kafka.tool("org.apache.kafka.tools.TopicCommand");
        let done = tool.args(["--bootstrap-server", &bootstrap]).args(arguments).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    topics(&["--create", "--topic", "kept"]);
    kafka.kill(1);
    kafka.restart(1);
    assert_eq!(topics(&["--list"]).trim(), "kept");
    assert!(kafka.cpu_time().unwrap() > Duration::ZERO);
}

#[test]
fn registry_restarts_at_the_same_url() {
    let Some(registry) = Registry::start() else { return };
    let url = registry.url();
    registry.kill();
    registry.restart();
    assert_eq!(registry.url(), url);
}
