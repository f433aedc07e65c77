//! The commands of the binary other than the server and `bench`: [`shell`] for znodes, [`operate`] for
//! disks and members.

mod admin;
pub mod backup;
pub mod end_session;
pub mod history;
pub mod operate;
pub mod shell;
pub mod status;

/// The text of an error with `code` appended, unless it already ends with a more exact code.
pub fn with_code(error: impl std::fmt::Display, code: &str) -> String {
    let text = error.to_string();
    if code_of(&text).is_some() { text } else { format!("{text} [{code}]") }
}

fn code_of(error: &str) -> Option<&str> {
    error.rsplit_once(" [")?.1.strip_suffix(']').filter(|code| code.len() == 6 && code.starts_with("RK"))
}

/// What `--json` prints for a negative answer. `code` is null unless the error has a more exact one than its command.
pub fn failure_json(error: &str) -> serde_json::Value {
    serde_json::json!({ "ok": false, "error": error, "code": code_of(error) })
}

#[cfg(test)]
mod tests {
    use super::{failure_json, with_code};

    #[test]
    fn an_error_ends_with_exactly_one_code() {
        assert_eq!(with_code("gone", "RK6001"), "gone [RK6001]");
        assert_eq!(with_code("gone [RK2010]", "RK6001"), "gone [RK2010]");
        assert_eq!(with_code("/a [RK]: gone", "RK6001"), "/a [RK]: gone [RK6001]");
        assert_eq!(failure_json("gone [RK2010]")["code"], "RK2010");
    }
}
