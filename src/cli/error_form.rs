//! Decides from the command line whether errors are printed as text or as JSON.

use clap::{ArgMatches, CommandFactory};
use ringkeeper_tools::error::Form;

use super::Cli;

/// `words` is the command line without the program's name. It may be invalid.
pub(crate) fn of(words: &[String]) -> Form {
    if !words.iter().any(|word| word.ends_with("json")) {
        return Form::Text;
    }
    let root = Cli::command();
    let wants_json = match root.clone().no_binary_name(true).try_get_matches_from(words) {
        Ok(matches) => has_json_flag(&matches),
        Err(_) => has_json_word(words),
    };
    let mut command = &root;
    let mut names = Vec::new();
    for word in words {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            names.push(command.get_name());
        }
    }
    match names[..] {
        _ if !wants_json => Form::Text,
        ["health"] | ["ok-to-stop"] | ["backup", "verify"] => Form::JsonAnswer,
        _ => Form::Json,
    }
}

fn has_json_flag(matches: &ArgMatches) -> bool {
    let is_given = |id: &str, value: &str| {
        matches.try_get_raw(id).ok().flatten().is_some_and(|mut values| values.any(|it| it == value))
    };
    is_given("json", "true") || is_given("output", "json") || matches.subcommand().is_some_and(|it| has_json_flag(it.1))
}

/// Looks for a JSON flag in an invalid command line. clap stops at the first error, and may not reach that flag.
fn has_json_word(words: &[String]) -> bool {
    let flags = Vec::from_iter(words.iter().map(String::as_str).take_while(|word| *word != "--"));
    let has_format = flags.iter().any(|word| matches!(*word, "-ojson" | "-o=json" | "--output=json"))
        || flags.windows(2).any(|pair| matches!(pair, ["-o" | "--output", "json"]));
    flags.contains(&"--json") || flags.contains(&"shell") && has_format
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_decides_also_in_an_invalid_command_line() {
        for (line, form) in [
            ("status", Form::Text),
            ("status --json", Form::Json),
            ("status --banana --json", Form::Json),
            ("--log-level warn member list --json", Form::Json),
            ("--log-format json status", Form::Text),
            ("inspect zk1.json", Form::Text),
            ("backup verify x --json", Form::JsonAnswer),
            ("ok-to-stop banana --json", Form::JsonAnswer),
            ("shell ls / -o json", Form::Json),
            ("shell banana --output json", Form::Json),
            ("shell lock /a -- program --json", Form::Text),
        ] {
            assert_eq!(of(&Vec::from_iter(line.split(' ').map(str::to_owned))), form, "{line}");
        }
    }
}
