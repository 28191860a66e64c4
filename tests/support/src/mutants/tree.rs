//! A scratch copy of the source tree that contains the mutants.

use super::instrument::instrument;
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
    /// `work`, and adds a switch for each of `mutants`. Unchanged files from an earlier copy are
    /// left untouched to keep rebuilds small.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, if a mutant does not apply, or if `root` is not
    /// in a Git repository.
    pub fn copy(root: &Path, work: &Path, mutants: &[Mutant]) -> io::Result<Self> {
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
            tree.refresh(file, mutants)?;
        }
        let names: Vec<&[u8]> = wanted.iter().map(|path| path.as_os_str().as_bytes()).collect();
        fs::write(listing, names.join(&0))?;
        Ok(tree)
    }

    /// Returns the root directory of the copy.
    pub(super) fn sources(&self) -> PathBuf {
        self.work.join("tree")
    }

    /// Returns the Cargo target directory of the copy.
    pub(super) fn target(&self) -> PathBuf {
        self.work.join("target")
    }

    /// Copies one source file and inserts its mutants. Skips the write if nothing changed.
    fn refresh(&self, file: &Path, mutants: &[Mutant]) -> io::Result<()> {
        let (from, to) = (self.root.join(file), self.sources().join(file));
        let own: Vec<_> = mutants.iter().filter(|mutant| file == &mutant.file).collect();
        let bytes = if own.is_empty() {
            fs::read(&from)?
        } else {
            instrument(&fs::read_to_string(&from)?, own).map_err(io::Error::other)?.into_bytes()
        };
        if !fs::read(&to).is_ok_and(|old| old == bytes) {
            fs::create_dir_all(to.parent().unwrap_or(&self.work))?;
            fs::write(&to, bytes)?;
        }
        // Some tests run scripts.
        fs::set_permissions(to, from.metadata()?.permissions())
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
