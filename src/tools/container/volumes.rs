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
    /// A named volume, a directory of the host, or a persistent volume.
    Lasting,
}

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
            _ => Lifetime::Lasting,
        }
    }

    /// Completes a sentence such as "/datalog is".
    pub(super) fn describe(self) -> &'static str {
        match self {
            Lifetime::Container => "not on a volume",
            Lifetime::AnonymousVolume => "on an anonymous volume",
            Lifetime::Pod => "on a temporary volume",
            Lifetime::Lasting => "on a volume",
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

    /// How long ringkeeper's files in this `dataDir` or `dataLogDir` last.
    pub(super) fn lifetime(&self, dir: &Path) -> Lifetime {
        let real = dir.join(OURS).ancestors().find_map(|it| it.canonicalize().ok());
        real.and_then(|real| mounts::holding(&self.0, &real)).map_or(Lifetime::Container, |it| Lifetime::of(&it))
    }

    /// Whether the snapshots would outlive the journal.
    pub(super) fn would_lose_journal(&self, data: &Path, journal: &Path) -> bool {
        self.lifetime(journal) < self.lifetime(data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_a_mount_tells_how_long_it_lasts() {
        use Lifetime::{AnonymousVolume, Container, Lasting, Pod};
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
            ("/var/lib/docker/volumes/abc123/_data", "/datalog", "tmpfs", Lasting),
            ("/srv/zk\\040log", "/datalog", "xfs", Lasting),
            ("/", "/datalog", "ext4", Lasting),
        ] {
            let line = format!("9 1 8:1 {} {point} rw - {kind} /dev/a rw", root.replace("ID", &"5e".repeat(32)));
            assert_eq!(Vec::from_iter(mounts::parse(&line).map(|it| Lifetime::of(&it))), [lifetime], "{line}");
        }
    }
}
