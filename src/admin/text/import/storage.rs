//! Converts the disks that were fenced by reservations, and the file systems that all nodes mounted.

use super::{Import, reserves, resolvable};
use crate::admin::text::xml::Element;
use crate::base::limits::MOUNTS_MAX;
use crate::config::defaults;

impl<'a> Import<'a> {
    /// The disks that were fenced by reservations, listed either once for all nodes or per node
    /// (as `ccs --addfenceinst` does).
    fn fenced_disks(&mut self) -> Vec<&'a str> {
        let disks = |element: &'a Element| {
            let devices = element.get("devices").unwrap_or_default();
            devices.split([',', ' ']).filter(|device| !device.is_empty())
        };
        let agents: Vec<&Element> = self.named("fencedevice").filter(|device| reserves(device)).collect();
        let agent_of = |device: &Element| agents.iter().copied().find(|agent| agent.get("name") == device.get("name"));
        let with_agent = |device: &'a Element| agent_of(device).map(|agent| [agent, device]);
        let of_node = |node| self.inside(node, "device").filter_map(with_agent).flatten().flat_map(disks);
        let is_unused = |agent: &&Element| self.named("device").all(|device| device.get("name") != agent.get("name"));
        let mut found: Vec<&str> = agents.iter().copied().filter(is_unused).flat_map(disks).collect();
        let Some(first) = self.first("clusternode") else { return found };
        let of_first: Vec<&str> = of_node(first).collect();
        let has_others = |node: &&'a Element| {
            let own: Vec<&str> = of_node(node).collect();
            own.iter().any(|disk| !of_first.contains(disk)) || of_first.iter().any(|disk| !own.contains(disk))
        };
        if let Some(other) = self.named("clusternode").find(has_others) {
            self.left(
                other,
                "name",
                "different disks are fenced there than on the first node, and a disk may have a different name on \
                 each; name the shared ones with --data lun:N",
            );
            return Vec::new();
        }
        found.extend(of_first);
        found
    }

    pub(super) fn data(&mut self) {
        let named: Vec<&str> = self.given.data.iter().map(String::as_str).collect();
        let mut fenced = self.fenced_disks();
        let disks = if named.is_empty() { std::mem::take(&mut fenced) } else { named };
        fenced.sort_unstable();
        fenced.dedup();
        if fenced.len() > disks.len() {
            let (count, names) = (disks.len(), fenced.join(", "));
            self.notes.push(format!("Not converted: the fenced disks {names}, because --data names only {count}."));
        }
        let mut seen: Vec<&str> = Vec::new();
        for device in disks {
            if !seen.contains(&device) {
                seen.push(device);
                self.line("\n[[data]]");
                self.device(device);
            }
        }
        if seen.is_empty() {
            self.line(
                "\n# The disks that carry reservations: up to 64, the first decides.\n# [[data]]\n# device = \
                \"lun:0\"",
            );
            self.blank.push("[[data]] (--data DEVICE)".into());
        }
    }

    /// The first cluster file system that has the mount point of this one.
    pub(super) fn first_on_its_directory<'b>(&self, element: &'b Element) -> &'b Element
    where
        'a: 'b,
    {
        let directory = |of: &'b Element| of.get("mountpoint").map(|path| path.trim_end_matches('/'));
        self.named("clusterfs").find(|other| directory(other) == directory(element)).unwrap_or(element)
    }

    /// The file systems that rgmanager mounted on every node.
    pub(super) fn mounts(&mut self) {
        let mut count = 0;
        for element in self.named("clusterfs") {
            let (Some(device), Some(directory)) = (element.get("device"), element.get("mountpoint")) else { continue };
            let first = self.first_on_its_directory(element);
            if first.get("device") != Some(device) {
                self.left(element, "device", "every node mounts another file system on that directory");
            } else if element.get("fstype").is_some_and(|kind| kind != defaults::FILE_SYSTEM) {
                self.left(element, "fstype", "only gfs2 can be shared by several nodes");
            } else if std::ptr::eq(first, element) {
                count += 1;
                let start = self.out.len();
                self.line("\n[[mount]]");
                self.text_key("device", &resolvable(device));
                self.text_key("directory", directory.trim_end_matches('/'));
                element.get("options").into_iter().for_each(|options| self.text_key("options", options));
                let refused = self.mistakes().into_iter().find(|(at, _)| *at >= start).map(|(_, why)| why);
                if let Some(why) =
                    refused.or((count > MOUNTS_MAX).then(|| format!("an image mounts at most {MOUNTS_MAX}")))
                {
                    self.comment_out(start, element, &why);
                }
            }
        }
        if count > 0 {
            let note = "Only images mount a [[mount]]. On Debian write a line in /etc/fstab for each clusterfs: see \
                        docs/guide/from-rhcs.md.";
            self.notes.push(note.into());
        }
    }
}
