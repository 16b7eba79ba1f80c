//! Builds the files of a kit from its checked configuration.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate::config::Cluster;
use sha2::{Digest, Sha256};

use super::disks::{self, Size};
use super::folder::{self, FILES, Found, Stage};
use super::manifest::{self, DISKS, Manifest};
use super::rules::Layout;
use super::source;
use crate::board::{Board, Format};
use crate::config::{blob, hex, random_hex};
use crate::image::extras::Extras;
use crate::image::kernel::Kernel;
use crate::image::{self, Bake};
use crate::{apt, build, process};

const SCRIPT: &str = "Kit.ps1";

/// A kit that is about to be built.
pub struct Plan {
    pub found: Found,
    /// The completed cluster.toml.
    pub text: String,
    pub cluster: Cluster,
    pub layout: Layout,
    pub size: Size,
}

impl Plan {
    pub fn build(&self, folder: &Path) -> Result<Manifest> {
        apt::ensure_for_kit()?;
        let stage = Stage::open(folder)?;
        let extras = self.extras(folder, &stage)?;
        let mut board = Board::load("kit")?;
        image::add_gateway(&mut board, &self.cluster, self.layout.network.gateway().into())?;
        let kernel = Kernel::fetch(&board.kernel.package, board.kernel.suite.as_deref())?;
        step("Compiling quorate (minutes, the first time)", || build::binary().map(drop))?;
        let blob = blob(&self.cluster)?;
        fs::write(stage.path(manifest::CONFIG), &blob)?;
        let bake = Bake { board: &board, kernel: &kernel, cluster: &self.cluster, blob: &blob, extras: &extras };
        step("Building the image", || bake.bootable(Format::Vhdx, &stage.path(manifest::IMAGE), true))?;
        self.format_missing_disks(folder, &stage)?;
        let manifest = self.manifest(&board, &fs::read(stage.path(manifest::IMAGE))?);
        fs::write(stage.path(manifest::FILE), serde_json::to_string_pretty(&manifest)? + "\n")?;
        fs::write(stage.path(SCRIPT), include_str!("Kit.ps1"))?;
        self.publish(folder, &stage)?;
        Ok(manifest)
    }

    /// The shell and files/. Refuses a configuration that needs more.
    fn extras(&self, folder: &Path, stage: &Stage) -> Result<Extras> {
        let mut top = folder.join(FILES);
        if self.found.built.is_none() && !top.exists() {
            top = stage.path(FILES);
            let program = top.join(source::WEB_PROGRAM);
            fs::create_dir_all(program.parent().unwrap_or(&top))?;
            fs::write(program, include_str!("web.sh"))?;
        }
        let files = folder::additions(&top)?;
        let files: Vec<(&str, &Path)> = files.iter().map(|(path, file)| (path.as_str(), file.as_path())).collect();
        let advice = |path: &str| format!("copy it to {FILES}{path} in the kit's folder");
        let extras = Extras::default().with_needs_of(&self.cluster)?.with_added(&files, &advice)?.with_shell()?;
        image::check_fit(&folder.join(source::FILE).to_string_lossy(), &self.cluster, &extras, &advice)?;
        Ok(extras)
    }

    fn format_missing_disks(&self, folder: &Path, stage: &Stage) -> Result<()> {
        let [data, qdisk] = DISKS.map(|(name, _)| name);
        if !folder.join(data).exists() {
            let what = format!("Formatting a GFS2 of {}", self.size);
            step(&what, || disks::data(&stage.path(data), self.size, &self.cluster.name))?;
        }
        if !folder.join(qdisk).exists() {
            step("Formatting the quorum disk", || disks::qdisk(&stage.path(qdisk), &stage.path(manifest::CONFIG)))?;
        }
        Ok(())
    }

    pub fn manifest(&self, board: &Board, image: &[u8]) -> Manifest {
        Manifest {
            id: self.found.built.as_ref().map_or_else(random_hex::<16>, |(last, _)| last.id.clone()),
            name: self.cluster.name.to_string(),
            version: self.cluster.version,
            image_sha256: hex(&Sha256::digest(image)),
            memory_mib: board.machine.memory_mib,
            gateway: self.layout.network.gateway(),
            prefix: self.layout.network.prefix,
            web: self.layout.web,
            directory: self.layout.directory.clone(),
            data_bytes: self.size.bytes,
            nodes: self.layout.nodes.clone(),
        }
    }

    fn publish(&self, folder: &Path, stage: &Stage) -> Result<()> {
        ensure!(
            Found::in_folder(folder)?.saved == self.found.saved,
            "{:?} has changed during the build; run the command again",
            folder.join(source::FILE)
        );
        if self.found.saved.as_ref() != Some(&self.text) {
            fs::write(stage.path(source::FILE), &self.text)?;
        }
        // The next run can go on from any point of this order: the keys come before all that is made with them, and
        // the manifest after the image that it describes.
        let names =
            [source::FILE, FILES, SCRIPT, manifest::IMAGE, manifest::CONFIG, manifest::FILE, DISKS[0].0, DISKS[1].0];
        names.iter().try_for_each(|name| stage.publish(name))?;
        let archive = format!("{}.zip", self.cluster.name);
        let mut zip = Command::new("zip");
        zip.current_dir(folder).args(["--quiet", "--recurse-paths"]).arg(std::path::absolute(stage.path(&archive))?);
        zip.args(names.iter().filter(|name| folder.join(name).exists()));
        step(&format!("Packing {archive}"), || process::run(&mut zip))?;
        stage.publish(&archive)
    }
}

fn step(what: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    eprint!("{what} ... ");
    let started = Instant::now();
    let done = work();
    match done {
        Ok(()) => eprintln!("{:.1} s", started.elapsed().as_secs_f32()),
        Err(_) => eprintln!("failed"),
    }
    done
}
