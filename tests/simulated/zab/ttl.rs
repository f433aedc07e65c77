//! No TTL znode reaches a member that runs Apache, and no ringkeeper member is taken for Apache. Each script must fail
//! without its marked branch.

use ringkeeper_wire::marks;

use crate::stage::{Options, Stage};
use crate::telling::listening;

const FOLLOWER: usize = 1;
const LEADER: usize = 3;
/// A word of the warning with which the leader refuses a learner.
const REFUSAL: &str = "dropped";

/// `script` starts with three serving members, and returns whether the outcome is right.
#[track_caller]
fn holds_only_with(mark: &'static str, script: impl Fn(&mut Stage) -> bool) {
    for off in [None, Some(mark)] {
        let play = || {
            let mut stage = Stage::new(Options { voters: 3, ..Options::default() });
            stage.run_until_quiet();
            (script(&mut stage), stage.telling.take())
        };
        let ((is_right, told), _) = marks::record(off, || listening(play));
        assert_eq!(is_right, off.is_none(), "switched off: {off:?}\n{told}");
    }
}

fn create_ttl_znode(stage: &mut Stage) {
    stage.connect(LEADER);
    stage.settle();
    stage.ask(LEADER, |client| vec![client.create_with_ttl("/ttl")]);
    stage.settle();
}

fn start_as_apache(stage: &mut Stage) {
    stage.actors[FOLLOWER - 1].is_apache = true;
    stage.start(FOLLOWER);
    stage.run(3000);
}

fn has_ttl_znode(stage: &Stage, member: usize) -> bool {
    stage.actors[member - 1].replica.as_ref().expect("it runs").tree().ttl_count() > 0
}

#[test]
fn no_ttl_znode_is_created_while_apache_follows_or_is_down() {
    for is_down in [false, true] {
        holds_only_with("no TTL znode is created beside Apache", |stage| {
            stage.kill(FOLLOWER);
            start_as_apache(stage);
            assert!(stage.actors[FOLLOWER - 1].client.is_served());
            if is_down {
                stage.kill(FOLLOWER);
                stage.run(3000);
            }
            create_ttl_znode(stage);
            !has_ttl_znode(stage, LEADER) && stage.telling.has("refused:")
        });
    }
}

#[test]
fn a_member_that_returns_as_apache_gets_no_ttl_znode() {
    holds_only_with("Apache is not sent its first TTL znode", |stage| {
        stage.kill(FOLLOWER);
        create_ttl_znode(stage);
        start_as_apache(stage);
        has_ttl_znode(stage, LEADER) && !has_ttl_znode(stage, FOLLOWER) && stage.telling.has(REFUSAL)
    });
}

/// The stage stores no ensemble identity, so only the empty trailer tells its members from Apache.
#[test]
fn a_member_without_an_identity_joins_at_once() {
    holds_only_with("every vote has an identity trailer", |stage| {
        stage.kill(FOLLOWER);
        create_ttl_znode(stage);
        stage.start(FOLLOWER);
        stage.run(800);
        has_ttl_znode(stage, FOLLOWER)
    });
}
