//! Looks up a Unix user, and accesses files with that user's permissions.
//! `adopt` itself runs as root.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::host::output;
use super::units::{self, RINGKEEPER_UNIT};

#[derive(Clone)]
pub(super) struct Account {
    pub name: String,
    pub user: u32,
    pub group: u32,
    pub groups: Vec<u32>,
    pub home: PathBuf,
}

/// The fields of an entry in the `passwd` or `group` database.
fn entry(database: &str, key: &str) -> Option<Vec<String>> {
    let line = output(Command::new("getent").args(["--", database, key])).ok()?;
    Some(line.split(':').map(String::from).collect())
}

impl Account {
    /// Looks up a user by name or by number.
    pub(super) fn find(user: &str) -> Option<Account> {
        let [name, _, user, group, _, home, ..] = &entry("passwd", user)?[..] else { return None };
        let groups = output(Command::new("id").args(["-G", "--", name])).unwrap_or_default();
        Some(Account {
            name: name.clone(),
            user: user.parse().ok()?,
            group: group.parse().ok()?,
            groups: groups.split(' ').flat_map(str::parse).collect(),
            home: home.into(),
        })
    }

    /// The user of ringkeeper's unit, with the groups that the unit adds.
    pub(super) fn of_service(default: &str) -> Result<Account, String> {
        let user = Some(units::property(RINGKEEPER_UNIT, "User"))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| default.into());
        let mut account = Account::find(&user).ok_or(format!("the server's user {user} does not exist"))?;
        let added = ["Group", "SupplementaryGroups"].map(|it| units::property(RINGKEEPER_UNIT, it)).join(" ");
        account
            .groups
            .extend(added.split_whitespace().filter_map(|it| entry("group", it)?.get(2)?.parse::<u32>().ok()));
        Ok(account)
    }

    /// A command that runs `program` as this user.
    fn command(&self, program: &str) -> Command {
        let groups = Vec::from_iter(self.groups.iter().chain([&self.group]).map(u32::to_string)).join(",");
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={}", self.user), format!("--regid={}", self.group)]);
        command.args(["--groups", &groups, program]);
        command
    }

    /// `permission` is an option of `test`, such as `-r`.
    pub(super) fn has_permission(&self, permission: &str, path: &Path) -> bool {
        output(self.command("test").arg(permission).arg(path)).is_ok()
    }

    pub(super) fn read(&self, file: &Path) -> Result<Vec<u8>, String> {
        match self.command("cat").arg("--").arg(file).output() {
            Ok(done) if done.status.success() => Ok(done.stdout),
            Ok(_) => Err(format!("the server's user {} cannot read {}", self.name, file.display())),
            Err(error) => Err(format!("cannot run setpriv: {error}")),
        }
    }
}
