//! A scratch copy of the source tree to which mutants are applied.

use super::list::Mutant;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// A copy of the source files that Git does not ignore, with its own build directory.
#[derive(Debug)]
pub struct Tree {
    root: PathBuf,
    work: PathBuf,
}

impl Tree {
    /// Copies the files in `root` that Git does not ignore, including uncommitted changes, into
    /// `work`. Unchanged files from an earlier copy are left untouched to keep rebuilds small.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or if `root` is not in a Git repository.
    pub fn copy(root: &Path, work: &Path) -> io::Result<Self> {
        fs::create_dir_all(work)?;
        let tree = Self { root: root.canonicalize()?, work: work.canonicalize()? };
        if tree.root.starts_with(&tree.work) {
            return Err(io::Error::other("--work must not contain the source tree"));
        }
        let wanted = files(&tree.root)?;
        let listing = tree.work.join("files");
        let had = fs::read(&listing).map(|text| paths(&text)).unwrap_or_default();
        for gone in had.difference(&wanted) {
            fs::remove_file(tree.sources().join(gone)).or_else(ignore_not_found)?;
        }
        for file in &wanted {
            tree.refresh(file)?;
        }
        let names: Vec<&[u8]> = wanted.iter().map(|path| path.as_os_str().as_bytes()).collect();
        fs::write(listing, names.join(&0))?;
        Ok(tree)
    }

    /// Returns the root directory of the copy.
    pub fn sources(&self) -> PathBuf {
        self.work.join("tree")
    }

    /// Returns the Cargo target directory of the copy.
    pub fn target(&self) -> PathBuf {
        self.work.join("target")
    }

    /// Applies `mutant`, calls `act`, and restores the original file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or if the mutant does not apply to it.
    pub fn with<T>(&self, mutant: &Mutant, act: impl FnOnce(&Self) -> T) -> io::Result<T> {
        let file = self.sources().join(&mutant.file);
        let source = fs::read_to_string(&file)?;
        fs::write(&file, mutant.apply(&source).map_err(io::Error::other)?)?;
        let result = act(self);
        fs::write(&file, source)?;
        Ok(result)
    }

    /// Copies one file, unless the copy is already identical.
    fn refresh(&self, file: &Path) -> io::Result<()> {
        let (from, to) = (self.root.join(file), self.sources().join(file));
        let bytes = fs::read(from)?;
        if fs::read(&to).is_ok_and(|old| old == bytes) {
            return Ok(());
        }
        fs::create_dir_all(to.parent().unwrap_or(&self.work))?;
        fs::write(to, bytes)
    }
}

/// Returns the paths, relative to `root`, of the files that Git does not ignore.
fn files(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let listed = Command::new("git").args(list).current_dir(root).output()?;
    if !listed.status.success() {
        return Err(io::Error::other(format!("git ls-files failed in {}", root.display())));
    }
    let all = paths(&listed.stdout);
    Ok(all.into_iter().filter(|path| root.join(path).is_file()).collect())
}

fn paths(text: &[u8]) -> BTreeSet<PathBuf> {
    let names = text.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect()
}

fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
