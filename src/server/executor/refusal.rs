//! Explains to the operator why io_uring cannot be used. This is common, because containers forbid it.

use std::io;

use rustix::process::{Resource, getrlimit};

/// The reason why a ring could not be opened.
pub fn reason(error: &io::Error) -> String {
    let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
    let locked = getrlimit(Resource::Memlock).current;
    explain(error, disabled.trim(), locked)
}

/// `disabled`: the value of kernel.io_uring_disabled. `locked_bytes`: how much memory this process may lock.
fn explain(error: &io::Error, disabled: &str, locked_bytes: Option<u64>) -> String {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), "1" | "2") => format!("kernel.io_uring_disabled={disabled}"),
        (Some(libc::EPERM | libc::EACCES), _) => {
            "a seccomp profile forbids io_uring, as those of containers do".to_owned()
        }
        (Some(libc::ENOSYS), _) => "this kernel has no io_uring, or a seccomp profile hides it".to_owned(),
        (Some(libc::EMFILE | libc::ENFILE), _) => format!("there is no free file descriptor for io_uring ({error})"),
        (Some(libc::EINVAL), _) => "this kernel's io_uring is too old: it takes Linux 6.1".to_owned(),
        (Some(libc::ENOMEM), _) => match locked_bytes {
            Some(bytes) => {
                format!("io_uring needs more locked memory than {} KiB (LimitMEMLOCK=, ulimit -l)", bytes >> 10)
            }
            None => error.to_string(),
        },
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_names_what_refuses() {
        let say = |errno, disabled, locked| explain(&io::Error::from_raw_os_error(errno), disabled, locked);
        assert_eq!(say(libc::EPERM, "2", None), "kernel.io_uring_disabled=2");
        assert!(say(libc::EPERM, "0", None).contains("seccomp"));
        assert!(say(libc::ENOSYS, "", None).contains("kernel"));
        assert!(say(libc::ENOMEM, "0", Some(65_536)).contains("64 KiB"));
        assert!(say(libc::EINVAL, "0", None).contains("Linux 6.1"));
    }
}
