//! The language of the stories: `README.md` beside this file tells its verbs.

use crate::deeds::Deeds;
use crate::stage::{Options, Stage};
use crate::telling::listening;

/// Between commands and what comes of them.
const RULER: &str = "----";

/// Plays a story. Returns it as it should be written, and what has happened in it.
///
/// # Panics
/// On a command that does not exist, naming it.
pub(crate) fn play(story: &str) -> (String, Deeds) {
    listening(|| {
        let (mut told, mut stage) = (String::new(), None);
        let mut lines = story.lines();
        while let Some(line) = lines.next() {
            told += line;
            told.push('\n');
            if line == RULER {
                told += &stage.as_mut().map(|stage: &mut Stage| stage.telling.take()).unwrap_or_default();
                // What it said the last time ends with an empty line.
                if lines.by_ref().any(str::is_empty) {
                    told.push('\n');
                }
            } else if !line.is_empty() && !line.starts_with('#') {
                let words: Vec<&str> = line.split(' ').collect();
                match words[0] {
                    "cluster" => stage = Some(cluster(&words[1..])),
                    _ => command(stage.as_mut().expect("a story begins with `cluster`"), &words),
                }
            }
        }
        let stage = stage.expect("a story begins with `cluster`");
        (told.trim_end().to_owned() + "\n", stage.deeds)
    })
}

fn cluster(words: &[&str]) -> Stage {
    let is_running = words.last() == Some(&"running");
    let mut stage = Stage::new(options(&words[..words.len() - usize::from(is_running)]));
    if is_running {
        stage.run_until_quiet();
        stage.telling.take();
    }
    stage
}

fn options(words: &[&str]) -> Options {
    let mut options = Options { voters: number(words[0]), ..Options::default() };
    for word in &words[1..] {
        match word.split_once('=') {
            Some(("observers", count)) => options.observers = number(count),
            Some(("epoch", count)) => options.epoch = Some(number(count) as u32),
            Some(("journal", "no")) => options.no_journal = true,
            Some(("masters", "yes")) => options.masters = true,
            _ => panic!("no such option: {word}"),
        }
    }
    options
}

fn number(word: &str) -> usize {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}

fn command(stage: &mut Stage, words: &[&str]) {
    let members = || words[1..].iter().map(|word| number(word));
    let member = words.get(1).and_then(|word| word.parse().ok()).unwrap_or(0);
    match words {
        ["run"] => stage.run_until_quiet(),
        ["until", word] => stage.run_until_told(word),
        ["run", ms, "ms"] => stage.run(number(ms) as u64),
        ["start", ..] => members().for_each(|member| stage.start(member)),
        ["kill", ..] => members().for_each(|member| stage.kill(member)),
        ["pause", _] => stage.pause(member),
        ["wake", _] => stage.wake(member),
        ["stall", ..] => members().for_each(|member| stage.stall(member)),
        ["land", ..] => members().for_each(|member| stage.land(member)),
        ["wipe", _] => stage.wipe(member),
        ["damage", _] => stage.damage(member),
        ["drift", _] => stage.drift(member),
        ["cut", _] => (1..=stage.count()).filter(|other| *other != member).for_each(|other| stage.cut(member, other)),
        ["cut", _, other] => stage.cut(member, number(other)),
        ["heal"] => stage.heal(),
        ["connect", _] => stage.connect(member),
        ["leave", _] => stage.ask(member, |client| vec![client.leave()]),
        ["move", _, to] => stage.move_client(member, number(to)),
        ["sync", _] => stage.ask(member, |client| vec![client.sync()]),
        ["create", _, path] => stage.ask(member, |client| vec![client.create(path, false)]),
        ["create", _, path, "ephemeral"] => stage.ask(member, |client| vec![client.create(path, true)]),
        ["create", _, path, count] => {
            let count = number(count.trim_start_matches('x'));
            stage.ask(member, |client| (1..=count).map(|at| client.create(&format!("{path}{at}"), false)).collect());
        }
        ["show"] => stage.show(),
        _ => panic!("no such command: {}", words.join(" ")),
    }
    if let "connect" | "leave" | "move" | "sync" | "create" = words[0] {
        stage.settle();
    }
}
