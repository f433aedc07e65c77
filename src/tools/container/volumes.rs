//! Tells from the table of mounts how long the files in a container's directory last.

use std::path::{Path, PathBuf};

use ringkeeper_sys::layout::OURS;
use ringkeeper_sys::mounts::{self, Mount};

/// What the files in a directory disappear with, from the shortest life to the longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lifetime {
    /// The directory is not on a volume.
    Container,
    /// The runtime has created a volume because the image declares one. The next container usually gets a new one.
    AnonymousVolume,
    /// Kubernetes' emptyDir, or a tmpfs.
    Pod,
    /// A directory on a tmpfs of the host.
    Host,
    /// The runtime hides where the volume is, as gVisor and Kata do. It may be anonymous.
    Unknown,
    /// A named volume, a directory of the host, or a persistent volume.
    Lasting,
}

/// File systems whose mounts show the real directory. Any other may stand for a directory that it hides.
const KNOWN_FILE_SYSTEMS: &str =
    "ext2 ext3 ext4 xfs btrfs zfs f2fs bcachefs jfs gfs2 ocfs2 nfs nfs4 cifs smb3 ceph lustre gpfs fuse.glusterfs";

impl Lifetime {
    fn of(mount: &Mount<'_>) -> Lifetime {
        let is_id = |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
        match Vec::from_iter(mount.root.split('/'))[..] {
            _ if mount.point == Path::new("/") => Lifetime::Container,
            // Docker, podman and nerdctl; then containerd under Kubernetes.
            [.., id, "_data"] | [.., "volumes", id] if is_id(id) => Lifetime::AnonymousVolume,
            // CRI-O.
            [.., id, "userdata", "mounts", _] if is_id(id) => Lifetime::AnonymousVolume,
            _ if mount.root.contains("/kubernetes.io~empty-dir/") => Lifetime::Pod,
            _ if mount.root == "/" && mount.file_system_type == "tmpfs" => Lifetime::Pod,
            _ if mount.file_system_type == "tmpfs" => Lifetime::Host,
            // A volume plugin names a device or an export after the volume.
            _ if mount.root == "/" && mount.source.rsplit(['/', '-', '_']).next().is_some_and(is_id) => {
                Lifetime::Unknown
            }
            // The host may itself be a container.
            [_, _, _, ..] if mount.file_system_type == "overlay" => Lifetime::Lasting,
            _ if KNOWN_FILE_SYSTEMS.split(' ').any(|it| it == mount.file_system_type) => Lifetime::Lasting,
            _ => Lifetime::Unknown,
        }
    }

    /// Completes a sentence such as "/datalog is".
    pub(super) fn describe(self) -> &'static str {
        match self {
            Lifetime::Container => "not on a volume",
            Lifetime::AnonymousVolume => "on an anonymous volume",
            Lifetime::Pod | Lifetime::Host => "on a temporary volume",
            Lifetime::Unknown | Lifetime::Lasting => "on a volume",
        }
    }
}

/// The text of /proc/self/mountinfo.
pub(super) struct Volumes(String);

impl Volumes {
    pub(super) fn find() -> Volumes {
        Volumes(mounts::table())
    }

    /// The mount points, without the root.
    pub(super) fn points(&self) -> impl Iterator<Item = PathBuf> {
        mounts::parse(&self.0).map(|it| it.point).filter(|point| point != Path::new("/"))
    }

    /// The mount that holds ringkeeper's files in this `dataDir` or `dataLogDir`.
    fn mount(&self, dir: &Path) -> Option<Mount<'_>> {
        mounts::holding(&self.0, &dir.join(OURS).ancestors().find_map(|it| it.canonicalize().ok())?)
    }

    pub(super) fn lifetime(&self, dir: &Path) -> Lifetime {
        self.mount(dir).map_or(Lifetime::Container, |it| Lifetime::of(&it))
    }

    pub(super) fn share_a_mount(&self, one: &Path, other: &Path) -> bool {
        self.mount(one).map(|it| it.point) == self.mount(other).map(|it| it.point)
    }

    /// Whether the snapshots are known to outlive the journal.
    pub(super) fn would_lose_journal(&self, data: &Path, journal: &Path) -> bool {
        self.lifetime(journal) < self.lifetime(data).min(Lifetime::Unknown)
    }

    /// Whether the snapshots are known not to outlive a journal in `dir`.
    pub(super) fn may_hold_new_journal(&self, data: &Path, dir: &Path) -> bool {
        self.share_a_mount(data, dir)
            || match self.lifetime(dir) {
                Lifetime::Lasting => true,
                Lifetime::Host => self.lifetime(data) <= Lifetime::Host,
                _ => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_a_mount_tells_how_long_it_lasts() {
        use Lifetime::{AnonymousVolume, Container, Host, Lasting, Pod, Unknown};
        for (root, point, kind, lifetime) in [
            ("/", "/", "overlay", Container),
            ("/var/lib/docker/volumes/ID/_data", "/datalog", "ext4", AnonymousVolume),
            ("/ID/_data", "/datalog", "xfs", AnonymousVolume),
            ("/ann/.local/share/containers/storage/volumes/ID/_data", "/datalog", "btrfs", AnonymousVolume),
            (
                "/var/lib/containerd/io.containerd.grpc.v1.cri/containers/ID/volumes/ID",
                "/datalog",
                "ext4",
                AnonymousVolume,
            ),
            ("/containers/storage/overlay-containers/ID/userdata/mounts/ID", "/datalog", "tmpfs", AnonymousVolume),
            ("/var/lib/kubelet/pods/1f-2e/volumes/kubernetes.io~empty-dir/log", "/datalog", "ext4", Pod),
            ("/", "/datalog", "tmpfs", Pod),
            ("/var/lib/docker/volumes/compose_zk-datalog/_data", "/datalog", "ext4", Lasting),
            ("/var/lib/docker/volumes/abc123/_data", "/datalog", "tmpfs", Host),
            ("/srv/zk\\040log", "/datalog", "xfs", Lasting),
            ("/", "/datalog", "ext4", Lasting),
            ("/", "/datalog", "nfs4 files:/pvc-1f", Lasting),
            ("/srv/log", "/datalog", "overlay", Lasting),
            ("/", "/datalog", "9p", Unknown),
            ("/ID-1f2e-datalog", "/datalog", "virtiofs", Unknown),
            ("/", "/datalog", "fuse.rclone", Unknown),
            ("/", "/datalog", "overlay", Unknown),
            ("/", "/datalog", "xfs /dev/mapper/docker-ID", Unknown),
        ] {
            let line = format!("9 1 8:1 {root} {point} rw - {kind} /dev/a rw").replace("ID", &"5e".repeat(32));
            assert_eq!(Vec::from_iter(mounts::parse(&line).map(|it| Lifetime::of(&it))), [lifetime], "{line}");
        }
    }

    #[test]
    fn a_new_journal_gets_its_own_volume_only_if_that_is_known_to_last() {
        let dir = tempfile::tempdir().unwrap();
        let [data, log] = ["data", "log"].map(|it| dir.path().canonicalize().unwrap().join(it));
        [&data, &log].iter().for_each(|it| std::fs::create_dir(it).unwrap());
        for (of_data, of_log, gets_own) in [
            ("ext4", "ext4", true),
            ("9p", "ext4", true),
            ("9p", "9p", false),
            ("ext4", "9p", false),
            ("tmpfs", "tmpfs", false),
        ] {
            let line = |point: &Path, kind| format!("9 1 8:1 / {} rw - {kind} none rw\n", point.display());
            let volumes = Volumes(line(&data, of_data) + &line(&log, of_log));
            assert_eq!(volumes.may_hold_new_journal(&data, &log), gets_own, "{of_data}, {of_log}");
            assert!(volumes.may_hold_new_journal(&data, &data.join("log")) && !volumes.would_lose_journal(&data, &log));
        }
    }
}
