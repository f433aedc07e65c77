//! Rules that hold for the whole tree of commands.

use clap::{Arg, Command};

use super::{groups, profile};

/// Every command, with the global flags that it inherits.
fn commands() -> Vec<Command> {
    let mut root = profile::command();
    root.build();
    let (mut all, mut open) = (Vec::new(), vec![root]);
    while let Some(command) = open.pop() {
        open.extend(command.get_subcommands().cloned());
        all.push(command);
    }
    all
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    Command::new("test").arg(alone).try_get_matches_from(["test", value]).is_ok()
}

#[test]
fn every_command_with_json_output_takes_the_flag_json() {
    let is_switch = |arg: &Arg| arg.get_long() == Some("json") && !arg.get_action().takes_values();
    let offers_json = |arg: &Arg| {
        arg.get_id() != "log_format" && arg.get_possible_values().iter().any(|it| it.matches("json", true))
            || arg.get_help().is_some_and(|help| help.to_string().contains("JSON"))
    };
    let commands = Vec::from_iter(commands().into_iter().filter(|it| it.get_arguments().any(offers_json)));
    assert!(commands.len() > 30);
    for command in commands {
        assert!(command.get_arguments().any(is_switch), "{} lacks --json", command.get_name());
    }
}

#[test]
fn every_duration_takes_units_and_a_number_alone() {
    const POINTS_IN_TIME: [&str; 4] = ["at", "since", "until", "to"];
    const SIGNS: [&str; 7] = ["time", "seconds", "millis", "minute", "wait", "interval", "duration"];
    let mut count = 0;
    for command in commands() {
        for arg in command.get_opts().filter(|arg| !POINTS_IN_TIME.contains(&arg.get_id().as_str())) {
            let flag = arg.to_string().to_lowercase();
            let values: &[&str] = match flag.contains("days") {
                true => &["90", "90d", "2w"],
                false if SIGNS.iter().any(|sign| flag.contains(sign)) => &["60", "500ms", "1.5s", "5m", "1h30m", "1d"],
                false => continue,
            };
            for value in values {
                // `backup save --keep` deletes data, so it needs a unit.
                let is_valid = arg.get_id() != "keep" || *value != "60";
                assert_eq!(accepts(arg, value), is_valid, "{} {arg} {value}", command.get_name());
            }
            assert!(!accepts(arg, "soon"), "{} {arg}", command.get_name());
            count += 1;
        }
    }
    assert!(count > 80, "{count}");
}

#[test]
fn every_command_is_in_exactly_one_group() {
    let root = profile::command();
    let mut grouped = Vec::from_iter(groups::of(&root).flat_map(|(_, commands)| commands).map(|(name, _)| name));
    let mut all = Vec::from_iter(root.get_subcommands().map(Command::get_name));
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all);
}
