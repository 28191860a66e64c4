//! Files and directories that other users cannot read.
//!
//! On Unix, the mode allows only the owner. On Windows, an access control list (ACL) that inherits
//! nothing allows the current user, SYSTEM and the administrators, as OpenSSH requires for keys.

pub use system::{copy_permissions, create, create_directory};

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Replaces `file` atomically with a private file that `fill` writes, and that is first named
/// `temporary`. A failure keeps the old file.
pub fn replace(
    file: &Path,
    temporary: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    // A process that was killed may have left the temporary file behind.
    let _ = fs::remove_file(temporary);
    let written =
        create(temporary).and_then(|mut new| fill(&mut new).and_then(|()| new.sync_all()));
    written
        .and_then(|()| fs::rename(temporary, file))
        .inspect_err(|_| _ = fs::remove_file(temporary))
}

/// Makes standard output private before a command prints a secret, if it is an empty file that all
/// users can access, as a shell creates it for `>`. Other permissions were chosen deliberately.
pub fn restrict_stdout() {
    #[cfg(unix)]
    {
        use rustix::fs::{FileType, Mode, fchmod, fstat};
        let Ok(status) = fstat(io::stdout()) else { return };
        let mode = Mode::from_raw_mode(status.st_mode);
        let is_file = FileType::from_raw_mode(status.st_mode) == FileType::RegularFile;
        if is_file && status.st_size == 0 && mode.intersects(Mode::RWXO) {
            // This fails for another user's file, and on file systems without permissions.
            let _ = fchmod(io::stdout(), mode & Mode::RWXU);
        }
    }
}

#[cfg(unix)]
mod system {
    use std::fs::{self, DirBuilder, File};
    use std::io;
    use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, chown};
    use std::path::Path;

    /// Creates a private file that must not exist yet.
    pub fn create(file: &Path) -> io::Result<File> {
        File::options().write(true).create_new(true).mode(0o600).open(file)
    }

    /// Creates a private directory and its parents. An existing directory is not changed.
    pub fn create_directory(path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).recursive(true).create(path)
    }

    /// Gives `new` the owner and the permissions of `old`.
    pub fn copy_permissions(old: &Path, new: &Path) -> io::Result<()> {
        let old = fs::metadata(old)?;
        chown(new, Some(old.uid()), Some(old.gid()))?;
        fs::set_permissions(new, old.permissions())
    }
}

#[cfg(windows)]
mod system {
    use std::fs::{self, File};
    use std::io;
    use std::os::windows::fs::OpenOptionsExt as _;
    use std::path::Path;
    use windows_permissions::constants::SeObjectType::SE_FILE_OBJECT;
    use windows_permissions::constants::SecurityInformation as Part;
    use windows_permissions::utilities::current_process_sid;
    use windows_permissions::{LocalBox, SecurityDescriptor, wrappers};

    /// Creates a private file that must not exist yet.
    pub fn create(file: &Path) -> io::Result<File> {
        // The file has its inherited ACL at first. Without read sharing, no other process can open
        // it in the meantime. Sharing deletion allows the caller to rename the open file.
        let mut options = File::options();
        let created = options.write(true).create_new(true).share_mode(SHARE_DELETE).open(file)?;
        restrict(file, "").inspect_err(|_| drop(fs::remove_file(file)))?;
        Ok(created)
    }

    /// Creates a private directory, whose files inherit its ACL, and its parents. An existing
    /// directory is not changed.
    pub fn create_directory(path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        fs::create_dir_all(path)?;
        restrict(path, "OICI").inspect_err(|_| drop(fs::remove_dir(path)))
    }

    /// Gives `new` the ACL of `old`.
    pub fn copy_permissions(old: &Path, new: &Path) -> io::Result<()> {
        let old = wrappers::GetNamedSecurityInfo(old, SE_FILE_OBJECT, Part::Dacl)?;
        let text = wrappers::ConvertSecurityDescriptorToStringSecurityDescriptor(&old, Part::Dacl)?;
        let is_protected = text.to_string_lossy().starts_with("D:P");
        set_acl(new, &old, if is_protected { Part::ProtectedDacl } else { Part::UnprotectedDacl })
    }

    /// Replaces the ACL. `inheritance` has the flags of its entries, in SDDL.
    fn restrict(path: &Path, inheritance: &str) -> io::Result<()> {
        let user = current_process_sid()?.to_string();
        let entries = [&user, "SY", "BA"].map(|who| format!("(A;{inheritance};FA;;;{who})"));
        let descriptor: LocalBox<SecurityDescriptor> =
            format!("D:P{}", entries.concat()).parse()?;
        set_acl(path, &descriptor, Part::ProtectedDacl).or_else(|error| {
            let has_no_acls = error.raw_os_error().is_some_and(|code| NO_ACLS.contains(&code));
            if has_no_acls { Ok(()) } else { Err(error) }
        })
    }

    fn set_acl(path: &Path, from: &SecurityDescriptor, protection: Part) -> io::Result<()> {
        let parts = Part::Dacl | protection;
        wrappers::SetNamedSecurityInfo(path, SE_FILE_OBJECT, parts, None, None, from.dacl(), None)
    }

    /// `FILE_SHARE_DELETE`.
    const SHARE_DELETE: u32 = 0x4;
    /// `ERROR_INVALID_FUNCTION` and `ERROR_NOT_SUPPORTED`, from a file system such as FAT.
    const NO_ACLS: [i32; 2] = [1, 50];
}
