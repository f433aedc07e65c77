//! Tests thread placement and the advice of `tune` against copies of /sys and /proc from `tests/kernels/record.py`.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;

use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::topology::Topology;

use super::*;

/// A directory with the recorded files, and the CPU affinity to assume.
struct Recorded(tempfile::TempDir, Vec<usize>);

impl Recorded {
    fn new(name: &str, affinity: Range<usize>) -> Recorded {
        let host = Recorded(tempfile::tempdir().unwrap(), affinity.collect());
        let file = format!("{}/../../tests/kernels/hosts/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        for line in fs::read_to_string(file).unwrap().lines() {
            if let Some((file, text)) = line.split_once(":\t") {
                writeln!(File::options().create(true).append(true).open(host.path(file)).unwrap(), "{text}").unwrap();
            } else {
                let (link, target) = line.split_once(" -> ").unwrap();
                std::os::unix::fs::symlink(target, host.path(link)).unwrap();
            }
        }
        host
    }

    fn path(&self, file: &str) -> PathBuf {
        let path = self.0.path().join(&file[1..]);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn with(self, file: &str, text: &str) -> Recorded {
        fs::write(self.path(file), text).unwrap();
        self
    }

    fn config(&self, lines: &str) -> Config {
        fs::write(self.path("/zoo.cfg"), format!("dataDir=/data\nclientPort=2181\n{lines}")).unwrap();
        ringkeeper_config::assemble(&Request::file("/zoo.cfg"), &Root(self.0.path().into())).unwrap()
    }

    /// The CPUs of the executors, of the journal and of the background.
    fn placed_by(&self, lines: &str) -> String {
        match ThreadPlan::new(&Topology::read(&self.1, &Root(self.0.path().into())), &self.config(lines)) {
            Ok(ThreadPlan { executors, helpers: None }) => format!("{} unpinned", executors.cores.len()),
            Ok(ThreadPlan { executors, helpers: Some(it) }) => {
                let cpus = Vec::from_iter(executors.cores.iter().flat_map(|core| core.cpu));
                format!("{cpus:?} {} {}", it.journal, it.background)
            }
            Err(error) => error.to_string(),
        }
    }

    fn placed(&self, settings: &str) -> String {
        self.placed_by(&Vec::from_iter(settings.split_whitespace().map(|it| format!("ringkeeper.{it}"))).join("\n"))
    }

    fn advice(&self, lines: &str) -> String {
        self.advice_under_unit(lines, &[])
    }

    fn advice_under_unit(&self, lines: &str, unit: &[(&str, &str)]) -> String {
        let mut host = Host::read(Root(self.0.path().into()), &self.1, "254:0", None).unwrap();
        host.take_unit(
            unit.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            &self.config(lines),
        );
        report(&host, &self.config(lines), None).unwrap().to_string()
    }
}

fn settings(advice: &str) -> Vec<&str> {
    advice.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

#[test]
fn defaults_take_whole_cores_of_one_node_and_few_shards() {
    for (name, affinity, placed) in [
        ("laptop", 3..4, "[3] 3 3"),
        ("laptop", 0..2, "[0, 1] 0-1 0-1"),
        ("laptop", 0..4, "[0, 2, 3, 1] 0-3 1-3"),
        ("laptop", 0..8, "[0, 2, 4, 6, 3] 1 5,7"),
        ("two-sockets", 0..32, "[0, 2, 4, 6, 8] 1 3,5,7,9-15"),
        ("two-sockets", 14..20, "[16, 18, 19, 17] 16-19 17-19"),
        ("container", 0..16, "3 unpinned"),
        ("container", 4..7, "[4, 5, 6] 4-6 5-6"),
    ] {
        assert_eq!(Recorded::new(name, affinity).placed(""), placed, "{name}");
    }
}

#[test]
fn explicit_settings_keep_their_meaning() {
    let (sockets, container) = (Recorded::new("two-sockets", 0..32), Recorded::new("container", 0..16));
    for (host, settings, placed) in [
        (&sockets, "shards=8", "[0, 2, 4, 6, 8, 10, 12, 14, 3] 1 5,7,9,11,13,15"),
        (&sockets, "replicationCpu=31", "[31, 16, 18, 20, 22] 30 17,19,21,23-29"),
        (&sockets, "shardCpus=16-17", "[18, 16, 17] 19 20-31"),
        (&sockets, "replicationCpu=2 shardCpus=3-5,16", "[2, 3, 4, 5, 16] 2-5 0-1,6-15"),
        (&sockets, "backgroundCpus=0-1 journalCpus=3", "[2, 4, 6, 8, 10] 3 0-1"),
        (&sockets, "pin=false", "5 unpinned"),
        (&container, "shards=9", "10 unpinned"),
        (&container, "pin=true", "[0, 1, 2] 3 4-15"),
        (&container, "shardCpus=4-7", "[0, 4, 5, 6, 7] 0,4-7 1-3,8-15"),
    ] {
        assert_eq!(host.placed(settings), placed, "{settings}");
    }
    assert!(sockets.placed("journalCpus=31-32").contains("ringkeeper.journalCpus names CPU 32"));
    assert!(sockets.placed("pin=false backgroundCpus=1").contains("but ringkeeper.backgroundCpus names some"));
}

#[test]
fn a_quota_of_version_1_counts_too() {
    for (quota, placed) in [("-1", "[0, 1, 2, 3, 4] 5 6-15"), ("50000", "1 unpinned"), ("800000", "5 unpinned")] {
        let host = Recorded::new("container", 0..16)
            .with("/proc/self/cgroup", "5:cpuset:/\n4:cpu,cpuacct:/docker/a")
            .with("/proc/self/mountinfo", "9 1 0:9 /docker/a /groups rw - cgroup cgroup rw,cpu,cpuacct")
            .with("/groups/cpu.cfs_period_us", "100000\n");
        assert_eq!(host.with("/groups/cpu.cfs_quota_us", quota).placed(""), placed);
    }
}

#[test]
fn the_advice_is_a_configuration_and_ends_when_it_is_followed() {
    for (name, cpus, placed, expected) in [
        ("laptop", 8, "[0, 2, 4, 6, 3] 1 5,7", "node 0: CPUs 0-7; cores: 4"),
        ("two-sockets", 32, "[16, 18, 20, 22, 24] 17 19,21,23,25-31", "09:00.0/msi_irqs); do echo 18,20,22,24 >"),
        ("container", 16, "3 unpinned", "CPU quota: 2.50"),
    ] {
        let host = Recorded::new(name, 0..cpus);
        let advice = host.advice("");
        assert_eq!(host.placed_by(&advice), placed);
        assert!(advice.contains(expected), "{advice}");
        assert_eq!(settings(&advice).is_empty(), placed == host.placed(""), "{advice}");
        let again = host.advice(&advice);
        assert!(settings(&again).is_empty() && again.contains("No setting in zoo.cfg needs to change"), "{again}");
    }
}

#[test]
fn every_configuration_works_with_the_advice_and_then_gets_no_more() {
    let isolated = Recorded::new("two-sockets", 0..32).with("/sys/devices/system/cpu/isolated", "20-31\n");
    for host in [Recorded::new("laptop", 0..8), Recorded::new("two-sockets", 0..32), isolated] {
        for lines in [
            "",
            "ringkeeper.shards=1",
            "ringkeeper.shards=40",
            "ringkeeper.pin=false",
            "ringkeeper.journalCpus=3",
            "ringkeeper.shardCpus=60-63",
            "ringkeeper.shards=2\nringkeeper.shardCpus=1-5",
            "ringkeeper.pin=false\nringkeeper.replicationCpu=1",
        ] {
            let followed = format!("{lines}{}", host.advice(lines));
            assert!(!host.placed_by(&followed).contains("ringkeeper."), "{followed}");
            assert_eq!(settings(&host.advice(&followed)), [""; 0], "{followed}");
        }
    }
}

#[test]
fn a_deliberate_choice_is_kept() {
    let sample = include_str!("../../../tuning/low-latency-ensemble.cfg");
    let sample = Vec::from_iter(sample.lines().filter(|it| it.starts_with("ringkeeper."))).join("\n");
    let isolated = Recorded::new("laptop", 0..8).with("/sys/devices/system/cpu/isolated", "2-7\n");
    for (host, lines) in [
        (&isolated, &*sample),
        (&Recorded::new("two-sockets", 0..32), &sample),
        (&Recorded::new("two-sockets", 0..32), "ringkeeper.pin=false"),
        (&Recorded::new("container", 0..16), "ringkeeper.pin=true"),
    ] {
        assert_eq!(settings(&host.advice(lines)), [""; 0], "{lines}");
    }
    assert!(!isolated.advice("ringkeeper.spinBeforeParkUs=0").contains("spinBeforeParkUs"));
}

#[test]
fn the_unit_decides_what_the_server_lacks() {
    let host = Recorded::new("two-sockets", 0..32).with("/proc/swaps", "Filename\n/swap\n");
    let mut unit =
        vec![("ProtectSystem", "strict"), ("StateDirectory", "ringkeeper"), ("ReadWritePaths", "/etc -/data")];
    let lines = "dataLogDir=/var/lib/ringkeeper-log";
    let words = ["LimitNOFILE", "LimitMEMLOCK", "MemorySwapMax", "ReadWritePaths=\"/var/lib/ringkeeper-log\""];
    let advice = host.advice_under_unit(lines, &unit);
    assert!(words.iter().all(|it| advice.contains(it)) && !advice.contains("\"/data"), "{advice}");
    unit.extend([("LimitNOFILE", "1048576"), ("LimitMEMLOCKSoft", "infinity"), ("MemorySwapMax", "0")]);
    unit.push(("ReadWritePaths", "/data /var/lib/ringkeeper-log"));
    let advice = host.advice_under_unit(lines, &unit);
    assert!(!words.iter().any(|it| advice.contains(it)), "{advice}");
}

#[test]
fn the_advice_stays_within_the_cpus_and_the_quota_of_the_unit() {
    let host = Recorded::new("two-sockets", 0..20).with("/sys/devices/system/cpu/isolated", "20-31\n");
    for limit in ["CPUAffinity", "AllowedCPUs", "EffectiveCPUs"] {
        let advice = host.advice_under_unit("", &[(limit, "2-3 6")]);
        assert!(advice.contains("node 0: CPUs 2-3,6;") && !advice.contains("CPUAffinity="), "{advice}");
        assert!(!Recorded::new("two-sockets", 2..7).placed_by(&advice).contains("ringkeeper."), "{advice}");
    }
    let named =
        |limit| host.advice_under_unit("ringkeeper.replicationCpu=20\nringkeeper.shardCpus=2", &[(limit, "2-3")]);
    assert!(named("CPUAffinity").contains("CPUAffinity=2-3,20\n"), "{}", named("CPUAffinity"));
    assert!(
        named("AllowedCPUs").contains("Only AllowedCPUs= can widen") && !named("AllowedCPUs").contains("CPUAffinity=")
    );
    let under_quota = |quota| host.advice_under_unit("", &[("CPUQuotaPerSecUSec", quota)]);
    assert!(under_quota("1s 500ms").contains("CPU quota: 1.50") && settings(&under_quota("300ms")).is_empty());
    assert!(!under_quota("infinity").contains("CPU quota"));
}

#[test]
fn each_disk_of_a_raid_is_checked_for_a_scheduler() {
    let mut host = Recorded::new("laptop", 0..8);
    for (name, scheduler) in [("nvme0n1", "[none] bfq"), ("sdb", "none [mq-deadline]")] {
        host = host.with(&format!("/sys/block/{name}/queue/scheduler"), scheduler);
        host = host.with(&format!("/sys/block/{name}/queue/rotational"), "0");
        let link = host.path(&format!("/sys/devices/md0/slaves/{name}"));
        std::os::unix::fs::symlink(host.path(&format!("/sys/block/{name}")), link).unwrap();
    }
    std::os::unix::fs::symlink(host.path("/sys/devices/md0"), host.path("/sys/dev/block/9:0")).unwrap();
    let read = Host::read(Root(host.0.path().into()), &host.1, "9:0", None).unwrap();
    assert!(report(&read, &host.config(""), None).unwrap().to_string().contains("KERNEL==\"sd*\""));
}

/// Runs the printed script on a directory in place of `/etc`, and has the system's own tools read the files.
#[test]
fn the_host_changes_are_files_that_the_system_accepts() {
    let host = Recorded::new("two-sockets", 0..20)
        .with("/sys/devices/system/cpu/isolated", "20-31\n")
        .with("/sys/devices/system/cpu/cpu20/cpufreq/scaling_governor", "powersave")
        .with("/sys/block/vda/queue/rotational", "0")
        .with("/sys/block/vda/queue/scheduler", "none [bfq]")
        .with(crate::huge_pages::THP_MODE_FILE, "[always] never")
        .with("/proc/swaps", "Filename\n/swap\n");
    let (advice, root) = (host.advice(""), host.0.path().display());
    // These commands would change the real host.
    let only_writes =
        |line: &&str| !["systemctl ", "sysctl ", "udevadm ", "systemd-"].iter().any(|it| line.starts_with(it));
    let script =
        Vec::from_iter(advice.lines().filter_map(|it| it.strip_prefix("#     ")).filter(only_writes)).join("\n");
    let run = |script: &str| {
        let done = std::process::Command::new("sh").args(["-ec", script]).output().unwrap();
        assert!(done.status.success(), "{script}\n{done:?}");
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    };
    run(&script.replace(" /etc/", &format!(" {root}/etc/")));
    let units = format!("{root}/etc/systemd/system");
    fs::write(format!("{units}/ringkeeper.service"), "[Service]\nExecStart=/bin/true\n").unwrap();
    let scripts = run(&format!("sed -n \"s/^ExecStart=-.bin.sh -c '\\(.*\\)'/\\1/p\" {units}/ringkeeper-*.service"));
    run(&scripts
        .replace("$$", "$")
        .replace("/sys/", &format!("{root}/sys/"))
        .replace("/proc/", &format!("{root}/proc/")));
    let again = host.advice("");
    assert!(
        ["governor.service", "interrupts.service"].iter().all(|it| advice.contains(it) && !again.contains(it)),
        "{again}"
    );
    for (tool, arguments) in [
        ("systemd-analyze", format!("verify --man=no {units}/*.service 2>&1 | {{ ! grep ringkeeper; }}")),
        ("systemd-tmpfiles", format!("--root={root} --create")),
    ] {
        match run(&format!("command -v {tool} || :")).is_empty() {
            true => eprintln!("SKIPPED: the syntax of tune's files: {tool} is not installed"),
            false => drop(run(&format!("{tool} {arguments}"))),
        }
    }
}

#[test]
fn isolated_cpus_are_for_the_executors_and_the_journal() {
    let isolate = |affinity| Recorded::new("two-sockets", affinity).with("/sys/devices/system/cpu/isolated", "20-31\n");
    let advice = isolate(0..20).advice("");
    assert!(advice.contains("spinBeforeParkUs=50") && advice.contains("CPUAffinity=16-22,24,26,28\n"), "{advice}");
    assert_eq!(isolate(0..32).placed_by(&advice), "[20, 22, 24, 26, 28] 21 16-19");
    assert_eq!(isolate(0..32).placed("replicationCpu=28 shardCpus=29-31"), "[28, 29, 30, 31] 28 16-19");
    assert_eq!(isolate(0..32).placed(""), isolate(0..20).placed(""), "only named ones are used");
}

#[test]
fn the_advice_under_one_mask_holds_under_another() {
    let (advice, next) = (Recorded::new("laptop", 0..4).advice(""), Recorded::new("laptop", 4..8));
    assert_eq!(next.placed_by(&advice), next.placed(""));
}

#[test]
fn two_partitions_share_their_disk() {
    let mut host = Recorded::new("laptop", 0..8);
    for (number, folder) in [("8:1", "sda/sda1"), ("8:2", "sda/sda2"), ("8:17", "sdb/sdb1")] {
        host = host.with(&format!("/sys/devices/{folder}/partition"), "1");
        let link = host.path(&format!("/sys/dev/block/{number}"));
        std::os::unix::fs::symlink(host.path(&format!("/sys/devices/{folder}")), link).unwrap();
    }
    let read = Host::read(Root(host.0.path().into()), &host.1, "8:1", None).unwrap();
    assert_eq!(["8:2", "8:17"].map(|other| read.share_a_disk(["8:1", other])), [true, false]);
}

#[test]
fn a_change_is_named_only_while_the_host_needs_it() {
    for (file, bad, good, change) in [
        (
            "/sys/devices/system/cpu/cpu2/cpufreq/scaling_governor",
            "powersave",
            "performance",
            "for n in 2; do echo performance",
        ),
        ("/sys/block/vda/queue/scheduler", "none [bfq]", "[none] bfq", "KERNEL==\"vd*\""),
        ("/sys/kernel/mm/transparent_hugepage/enabled", "[always] never", "always [never]", "- madvise"),
        ("/proc/sys/kernel/numa_balancing", "1", "0", "numa_balancing=0"),
        ("/proc/sys/net/core/somaxconn", "128", "8192", "somaxconn=4096"),
        ("/proc/swaps", "Filename\n/swap\n", "Filename\n", "MemorySwapMax=0"),
        ("/proc/712/comm", "irqbalance\n", "sshd\n", "--now irqbalance"),
        ("/proc/self/limits", "Max open files 1024 4096", "Max open files 1024 524288", "LimitNOFILE"),
        ("/proc/self/limits", "Max locked memory 65536", "Max locked memory unlimited", "LimitMEMLOCK"),
    ] {
        let host = |text| Recorded::new("laptop", 0..8).with("/sys/block/vda/queue/rotational", "0").with(file, text);
        assert_eq!([bad, good].map(|text| host(text).advice("").contains(change)), [true, false], "{file}");
    }
}

#[test]
fn huge_pages_are_turned_on_in_the_kernel_only_if_they_are_wanted() {
    let host = Recorded::new("laptop", 0..8).with(crate::huge_pages::THP_MODE_FILE, "madvise [never]");
    assert_eq!(["", "ringkeeper.hugePages=true"].map(|lines| host.advice(lines).contains("- madvise")), [false, true]);
}
