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
    let has_code = text.rsplit_once(" [RK").is_some_and(|(_, rest)| rest.len() == 5 && rest.ends_with(']'));
    if has_code { text } else { format!("{text} [{code}]") }
}

#[cfg(test)]
mod tests {
    use super::with_code;

    #[test]
    fn an_error_ends_with_exactly_one_code() {
        assert_eq!(with_code("gone", "RK6001"), "gone [RK6001]");
        assert_eq!(with_code("gone [RK2010]", "RK6001"), "gone [RK2010]");
        assert_eq!(with_code("/a [RK]: gone", "RK6001"), "/a [RK]: gone [RK6001]");
    }
}
