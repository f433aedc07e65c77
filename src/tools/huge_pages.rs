//! Implements `ringkeeper.hugePages`. glibc reads its tunables only at startup, so the server sets them and re-executes
//! itself.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

pub(crate) const THP_MODE_FILE: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// Without the padding, a heap grows in steps that are too small for a huge page.
const TUNABLES: &str = "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=67108864";

/// This variable holds the process id after the `exec`, which prevents a loop. `GLIBC_TUNABLES` cannot serve that
/// purpose, because glibc removes it for a program with file capabilities.
const REEXEC_PID_VARIABLE: &str = "_RINGKEEPER_HUGE_PAGES";

/// Whether the kernel allows transparent huge pages. `thp_mode` is the content of [`THP_MODE_FILE`].
pub(crate) fn kernel_allows_thp(thp_mode: &str) -> bool {
    thp_mode.contains("[madvise]") || thp_mode.contains("[always]")
}

/// Re-executes this program with the tunables. The new program calls this function again, and that call returns `Ok`.
/// An error gives the reason why huge pages cannot be used.
pub(crate) fn turn_on(zoo_cfg: Option<&Path>) -> Result<(), String> {
    if zoo_cfg.is_some_and(|file| !file.is_file()) {
        return Err("zoo.cfg must be a regular file, because it is read twice".into());
    }
    if !kernel_allows_thp(&std::fs::read_to_string(THP_MODE_FILE).unwrap_or_default()) {
        return Err(format!("the kernel has them turned off in {THP_MODE_FILE}"));
    }
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let pid = std::process::id().to_string();
    if std::env::var(REEXEC_PID_VARIABLE).is_ok_and(|restarted| restarted == pid) {
        // Restore the process name, which the `exec` changed if the server was started through a symbolic link.
        let _ =
            std::fs::write("/proc/self/comm", Path::new(&program).file_name().unwrap_or_default().as_encoded_bytes());
        let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
        let mut heap = mappings.lines().skip_while(|line| !line.ends_with("[heap]"));
        return match heap.find_map(|line| line.strip_prefix("THPeligible:")).map(str::trim) {
            Some("0") => {
                Err("the heap is not eligible; glibc may be older than 2.35, or the binary may have file capabilities"
                    .into())
            }
            _ => Ok(()),
        };
    }
    // The operator's own tunables come last, and so take precedence.
    let mut tunables = OsString::from(TUNABLES);
    if let Some(user_tunables) = std::env::var_os("GLIBC_TUNABLES") {
        tunables.push(":");
        tunables.push(user_tunables);
    }
    let cannot_restart = |error| format!("the server cannot start itself again: {error}");
    let mut command = Command::new(std::env::current_exe().map_err(cannot_restart)?);
    command.arg0(program).args(arguments).env("GLIBC_TUNABLES", tunables).env(REEXEC_PID_VARIABLE, pid);
    Err(cannot_restart(command.exec()))
}
