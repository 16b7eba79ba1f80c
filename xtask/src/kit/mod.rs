//! `cargo xtask kit`: a folder with all that a cluster of VMs needs. See docs/guide/five-vms.md.

mod disks;
mod folder;
pub mod host;
mod make;
pub mod manifest;
mod network;
mod rules;
mod source;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use argh::FromArgs;
use quorate::config::Cluster;

use self::disks::Size;
use self::folder::Found;
use self::make::Plan;
use self::manifest::Manifest;
use self::network::Network;
use self::rules::Layout;
use self::source::{First, Names};
use crate::qemu::Accelerator;
use crate::{paths, process};

/// Make a kit for a cluster of VMs: keys, one image, and formatted shared disks.
///
/// Run it again after an edit of the kit's cluster.toml. It keeps keys and disks.
#[derive(FromArgs)]
#[argh(subcommand, name = "kit")]
pub struct Kit {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option)]
    folder: Option<PathBuf>,
    /// the cluster's name (default: my-cluster)
    #[argh(option)]
    name: Option<String>,
    /// a number from 2 to 16, or names with commas (default: 5)
    #[argh(option)]
    nodes: Option<Names>,
    /// the nodes' network; the host gets its first address (default: 192.168.77.0/24)
    #[argh(option)]
    network: Option<Network>,
    /// the floating IP of the web page (default: the network's tenth address)
    #[argh(option)]
    web: Option<Ipv4Addr>,
    /// the size of the data disk, which can grow later (default: 4G)
    #[argh(option)]
    size: Option<Size>,
    /// state that all nodes are off, to make a change that a running cluster cannot take
    #[argh(switch)]
    stopped: bool,
    #[argh(subcommand)]
    verb: Option<host::Verb>,
}

impl Kit {
    pub fn run(self) -> Result<()> {
        if let Some(verb) = self.verb {
            let shapes = self.name.is_some() || self.nodes.is_some() || self.network.is_some() || self.web.is_some();
            let has_option = shapes || self.folder.is_some() || self.size.is_some() || self.stopped;
            ensure!(!has_option, "make the kit with a command of its own, and put --folder after the verb");
            return verb.run();
        }
        let folder = self.folder.clone().unwrap_or_else(default_folder);
        let plan = self.plan(&folder)?;
        process::be_quiet();
        let manifest = plan.build(&folder)?;
        self.say_what_is_next(&folder, &manifest, plan.found.built.as_ref().map(|(last, _)| last));
        Ok(())
    }

    /// Checks the options and the configuration, and changes nothing.
    fn plan(&self, folder: &Path) -> Result<Plan> {
        let found = Found::in_folder(folder)?;
        let saved = found.saved.clone().map_or_else(|| self.first_text(), Ok)?;
        let file = folder.join(source::FILE);
        let (text, cluster, layout) = self.check(&saved, &found).with_context(|| file.display().to_string())?;
        self.agrees_with(&cluster, &layout, &file)?;
        let present = found.built.as_ref().map(|(last, _)| Size { bytes: last.data_bytes });
        let size = self.size.or(present).unwrap_or(Size::DEFAULT);
        if let Some(present) = present {
            ensure!(size >= present, "--size: the data disk has {present}, and a GFS2 cannot shrink; leave it out");
        }
        Ok(Plan { found, text, cluster, layout, size })
    }

    fn first_text(&self) -> Result<String> {
        let network = self.network.unwrap_or(Network::DEFAULT);
        let first = First {
            name: self.name.as_deref().unwrap_or("my-cluster"),
            nodes: &self.nodes.clone().unwrap_or_else(|| Names::numbered(5)),
            network,
            web: self.web.unwrap_or(network.usual_web()),
            has_kvm: matches!(Accelerator::choose(false), Accelerator::Kvm),
        };
        first.text()
    }

    fn check(&self, saved: &str, found: &Found) -> Result<(String, Cluster, Layout)> {
        let (manifest, last) = found.built.as_ref().map(|(manifest, last)| (manifest, last)).unzip();
        let (text, cluster) = source::complete(saved, last)?;
        let network = manifest.map(|it| Network::around(it.gateway.into(), it.prefix)).transpose()?;
        let layout = Layout::of(&cluster, network)?;
        if let Some(last) = last {
            rules::change(last, &cluster, self.stopped)?;
        }
        Ok((text, cluster, layout))
    }

    /// The options that made a kit may be repeated, but they do not change it.
    fn agrees_with(&self, cluster: &Cluster, layout: &Layout, file: &Path) -> Result<()> {
        let names = Names(layout.nodes.iter().map(|node| node.name.clone()).collect());
        let (edit, anew) = (format!("edit {file:?}"), "make another kit with --folder DIR");
        for (option, agrees, way_out) in [
            ("--name", self.name.as_ref().is_none_or(|name| cluster.name == name.as_str()), anew),
            ("--network", self.network.is_none_or(|network| network == layout.network), anew),
            ("--nodes", self.nodes.as_ref().is_none_or(|nodes| *nodes == names), &edit),
            ("--web", self.web.is_none() || self.web == layout.web, &edit),
        ] {
            ensure!(agrees, "{option} cannot change a kit that exists; leave it out, or {way_out}");
        }
        Ok(())
    }

    fn say_what_is_next(&self, folder: &Path, manifest: &Manifest, last: Option<&Manifest>) {
        let Manifest { name, version, nodes, .. } = manifest;
        println!("\nThe kit of {name}, with {} nodes and configuration {version}, is in", nodes.len());
        println!("  {}", folder.display());
        println!("It has the cluster's keys, so do not publish it.");
        println!("For Hyper-V, copy {name}.zip to the host: see docs/guide/hyperv.md.\n");
        let option = self.folder.as_ref().map(|it| format!(" --folder {}", process::quote(&it.to_string_lossy())));
        let option = option.unwrap_or_default();
        if last.is_some_and(|last| last != manifest) {
            println!("If its VMs exist, give them the change:\n  cargo xtask kit update{option}");
        }
        println!("Start its VMs on this machine:\n  cargo xtask kit start{option}");
    }
}

/// The kit's folder, unless `--folder` names another. In target/, `cargo clean` would delete it under running VMs.
pub fn default_folder() -> PathBuf {
    paths::workspace().join("kit")
}

#[cfg(test)]
mod tests {
    use fs_err as fs;

    use super::*;

    fn plan(folder: &Path, words: &str) -> Result<Plan> {
        Kit::from_args(&["kit"], &words.split_whitespace().collect::<Vec<_>>()).unwrap().plan(folder)
    }

    #[test]
    fn options_can_be_repeated_and_only_the_size_can_grow() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, words) = (dir.path(), "--name acme --nodes a,b --network 10.1.0.0/16 --web 10.1.2.3 --size 1G");
        let first = plan(folder, words).unwrap();
        let manifest = first.manifest(&crate::board::Board::load("kit").unwrap(), b"image");
        fs::write(folder.join(source::FILE), &first.text).unwrap();
        fs::write(folder.join(manifest::CONFIG), crate::config::blob(&first.cluster).unwrap()).unwrap();
        fs::write(folder.join(manifest::FILE), serde_json::to_string(&manifest).unwrap()).unwrap();
        for (words, gib) in [(words, 1), ("", 1), ("--size 2G", 2)] {
            let again = plan(folder, words).unwrap();
            assert_eq!((&again.text, again.size.bytes), (&first.text, gib << 30));
        }
        for words in ["--name other", "--nodes 3", "--network 10.2.0.0/16", "--web 10.1.2.4", "--size 512M"] {
            let error = plan(folder, words).err().unwrap().to_string();
            assert!(error.starts_with(words.split(' ').next().unwrap()) && error.contains("leave it out"), "{error}");
        }
    }

    #[test]
    fn a_bad_option_is_named() {
        let dir = tempfile::tempdir().unwrap();
        for words in ["--name a/b", "--web 10.0.0.5", "--web 192.168.77.1", "--web 192.168.77.12"] {
            let error = plan(dir.path(), words).err().unwrap().to_string();
            assert!(error.starts_with(words.split(' ').next().unwrap()), "{error}");
        }
    }
}
