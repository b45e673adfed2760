//! Warns if the data directory will vanish with the container. Kafka Connect keeps its state in Kafka, so its users
//! usually mount no volume.

use std::path::{Path, PathBuf};

/// The volume that Towpath's image declares. Its default data directory is inside.
const IMAGE_VOLUME: &str = "/var/lib/towpath";
/// The length of the hexadecimal name of an anonymous volume.
const ANONYMOUS_NAME_LENGTH: usize = 64;

/// Storage that is deleted with its container or pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ephemeral {
    ContainerLayer,
    Memory,
    AnonymousVolume,
    EmptyDir,
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    /// The mounted directory, within its own file system.
    root: &'a str,
    point: PathBuf,
    file_system: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, source) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        Some(Self {
            root: fields.next()?,
            point: fields.next()?.replace("\\040", " ").into(),
            file_system: source.split(' ').next()?,
        })
    }

    fn is_anonymous_volume(&self) -> bool {
        let is_generated = |name: &str| {
            name.len() == ANONYMOUS_NAME_LENGTH && name.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        let mut volumes = self.root.split("/volumes/").skip(1);
        volumes.any(|rest| rest.split('/').next().is_some_and(is_generated))
    }
}

/// Logs one warning if `data_dir`, which must exist, is on ephemeral storage.
pub(super) fn warn_if_ephemeral(data_dir: &Path, has_offsets_topic: bool) {
    let (Ok(data_dir), Ok(mounts)) = (data_dir.canonicalize(), std::fs::read("/proc/self/mountinfo")) else {
        return;
    };
    if let Some(warning) = warning(&String::from_utf8_lossy(&mounts), &data_dir, has_offsets_topic) {
        tracing::warn!("{warning}");
    }
}

fn warning(mountinfo: &str, data_dir: &Path, has_offsets_topic: bool) -> Option<String> {
    let storage = match ephemeral(mountinfo, data_dir)? {
        Ephemeral::ContainerLayer => "in the container's own file system",
        Ephemeral::Memory => "in memory (tmpfs)",
        Ephemeral::AnonymousVolume => "on an anonymous volume",
        Ephemeral::EmptyDir => "on an emptyDir volume",
    };
    let lost = if has_offsets_topic {
        "connectors and their history"
    } else {
        "connectors, their history and their source offsets"
    };
    let target = if data_dir.starts_with(IMAGE_VOLUME) {
        IMAGE_VOLUME.to_owned()
    } else {
        data_dir.display().to_string()
    };

    let remedy = if mountinfo.contains("/kubelet/pods/") {
        format!("Mount a PersistentVolumeClaim at {target}")
    } else {
        format!(
            "Add `volumes: [\"towpath-data:{target}\"]` to the Compose service and declare that volume, or pass \
             `-v towpath-data:{target}` to `docker run`"
        )
    };
    Some(format!(
        "the data directory {} is {storage}, so all {lost} are lost when this container is removed; unlike Kafka \
         Connect, Towpath does not keep connectors in Kafka. {remedy}",
        data_dir.display()
    ))
}

fn ephemeral(mountinfo: &str, data_dir: &Path) -> Option<Ephemeral> {
    let mounts: Vec<_> = mountinfo.lines().filter_map(Mount::parse).collect();
    let is_root = |mount: &Mount<'_>| mount.point == Path::new("/");
    // Every container runtime mounts its own `/etc/hosts`, whatever its storage driver is.
    let is_container = mounts.iter().any(|mount| {
        mount.point == Path::new("/etc/hosts") || (is_root(mount) && mount.file_system.contains("overlay"))
    });
    let above = mounts.iter().filter(|mount| data_dir.starts_with(&mount.point));
    // Of two mounts at one point, the later one hides the earlier, and `max_by_key` returns the later.
    let mount = above.max_by_key(|mount| mount.point.as_os_str().len())?;
    if !is_container {
        None
    } else if mount.root.contains("/kubernetes.io~empty-dir/") {
        Some(Ephemeral::EmptyDir)
    } else if mount.is_anonymous_volume() {
        Some(Ephemeral::AnonymousVolume)
    } else if matches!(mount.file_system, "tmpfs" | "ramfs") {
        Some(Ephemeral::Memory)
    } else {
        is_root(mount).then_some(Ephemeral::ContainerLayer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: &str = "/var/lib/towpath/control-plane";
    const ID: &str = "3f1c9e0b7a5d42c8b6e19f03d7a24c5e8b90f6a1d2c3e4f5061728394a5b6c7d";
    const POD: &str = "/var/lib/kubelet/pods/0b5e6c1a-92d4-4f7e-8a31-5c2d7e9f1b04/volumes";
    const CONTAINER: &str = "\
        812 701 0:64 / / rw,relatime master:312 - overlay overlay rw,lowerdir=/var/lib/docker/overlay2/l/QX\n\
        813 812 0:67 / /proc rw,nosuid,nodev,noexec,relatime - proc proc rw\n\
        820 812 259:2 /var/lib/docker/containers/3f1c/hosts /etc/hosts rw,relatime - ext4 /dev/nvme0n1p2 rw\n";

    fn with_volume(root: &str, file_system: &str) -> String {
        format!(
            "{CONTAINER}821 812 259:2 {root} /var/lib/towpath rw,relatime master:1 - {file_system} /dev/sda1 rw\n"
        )
    }

    #[test]
    fn data_directory_is_ephemeral_unless_a_named_volume_or_host_directory_holds_it() {
        let anonymous = Some(Ephemeral::AnonymousVolume);
        for (root, expected) in [
            (format!("/var/lib/docker/volumes/{ID}/_data"), anonymous),
            (
                format!("/ann/.local/share/containers/storage/volumes/{ID}/_data"),
                anonymous,
            ),
            (
                format!("/var/lib/containerd/io.containerd.grpc.v1.cri/containers/{ID}/volumes/{ID}"),
                anonymous,
            ),
            (
                format!("{POD}/kubernetes.io~empty-dir/data"),
                Some(Ephemeral::EmptyDir),
            ),
            ("/var/lib/docker/volumes/shop_towpath-data/_data".to_owned(), None),
            ("/srv/shop/data".to_owned(), None),
            // A persistent volume's own disk.
            ("/".to_owned(), None),
        ] {
            assert_eq!(
                ephemeral(&with_volume(&root, "ext4"), DATA.as_ref()),
                expected,
                "{root}"
            );
        }

        assert_eq!(
            ephemeral(&with_volume("/", "tmpfs"), DATA.as_ref()),
            Some(Ephemeral::Memory)
        );
        let beside = ephemeral(&with_volume("/", "xfs"), "/var/lib/towpath2".as_ref());
        assert_eq!(beside, Some(Ephemeral::ContainerLayer));
    }

    #[test]
    fn data_directory_on_an_ordinary_machine_gets_no_warning() {
        let machine = "29 1 259:2 / / rw,relatime shared:1 - ext4 /dev/nvme0n1p2 rw\n\
                       41 29 0:36 / /tmp rw,nosuid,nodev shared:17 - tmpfs tmpfs rw\n\
                       90 29 0:64 / /var/lib/docker/overlay2/9a/merged rw,relatime - overlay overlay rw\n";
        for directory in [DATA, "/tmp/towpath-data"] {
            assert_eq!(warning(machine, directory.as_ref(), false), None);
        }
    }

    #[test]
    fn data_directory_warning_says_what_is_lost_and_what_to_add() {
        let docker = warning(CONTAINER, DATA.as_ref(), false).unwrap();
        assert!(docker.contains("source offsets") && docker.contains("[\"towpath-data:/var/lib/towpath\"]"));
        let pod = with_volume(&format!("{POD}/kubernetes.io~empty-dir/data"), "xfs");
        let pod = warning(&pod, DATA.as_ref(), true).unwrap();
        assert!(!pod.contains("offsets") && pod.contains("PersistentVolumeClaim at /var/lib/towpath"));
    }
}
