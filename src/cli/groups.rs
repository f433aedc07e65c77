//! The commands, grouped by task for `--help` and the reference page. clap has no headings for subcommands.

use clap::Command;

const GROUPS: [(&str, &[&str]); 8] = [
    ("Run a server", &["serve", "container", "check-config", "tune"]),
    ("Work with znodes", &["shell", "history", "undo", "end-session"]),
    ("Monitor and diagnose", &["status", "health", "slow", "inspect", "bench"]),
    ("Maintain an ensemble", &["member", "ok-to-stop", "handover", "purge"]),
    ("Back up and recover", &["backup", "recover", "rejoin", "detach"]),
    ("Set up access", &["cert", "super-user", "access", "profile"]),
    ("Migrate from or to ZooKeeper", &["adopt", "import", "export"]),
    ("Get help", &["help", "explain", "completions"]),
];

/// Each heading, with the names and summaries of its commands.
pub(super) fn of(root: &Command) -> impl Iterator<Item = (&'static str, Vec<(&'static str, String)>)> {
    let entry = move |name: &&'static str| Some((*name, root.find_subcommand(name)?.get_about()?.to_string()));
    GROUPS.into_iter().map(move |(title, names)| (title, names.iter().filter_map(entry).collect()))
}

pub(super) fn with_grouped_help(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, commands) in of(&root) {
        template += &format!("\n{header}{title}:{header:#}\n");
        template.extend(commands.iter().map(|(name, about)| format!("  {literal}{name:width$}{literal:#}  {about}\n")));
    }
    root.help_template(format!(
        "{template}\n{header}Options:{header:#}\n{{options}}\n\n\
         New here? Run `ringkeeper help start`. `ringkeeper help WORDS` searches the manual."
    ))
}
