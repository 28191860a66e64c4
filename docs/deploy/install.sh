#!/bin/sh
# Installs a released binary of Pico on Linux or macOS, after verifying its checksum.
#
#   PICO_VERSION       The version to install. The default is the latest.
#   PICO_INSTALL_DIR   The default is ~/.local/bin, or /usr/local/bin for root.
#   PICO_RELEASES_URL  The address of the releases, or of a mirror.
#
# The braces make the shell read the whole script first, so a truncated download runs nothing.
{
set -eu

# The release workflow sets this in the copy that it publishes. It is Pico's only address.
published_at=''

fail() {
  printf 'pico: %s\n' "$1" >&2
  exit 1
}

has() {
  command -v "$1" >/dev/null 2>&1
}

# Prints the Rust target that runs on this machine.
detect_target() {
  platform="$(uname -s) $(uname -m)"
  case $platform in
    'Linux x86_64') echo x86_64-unknown-linux-musl ;;
    'Linux aarch64' | 'Linux arm64') echo aarch64-unknown-linux-musl ;;
    'Linux armv7l' | 'Linux armv8l') echo armv7-unknown-linux-gnueabihf ;;
    'Darwin x86_64') echo x86_64-apple-darwin ;;
    'Darwin arm64') echo aarch64-apple-darwin ;;
    MINGW* | MSYS* | CYGWIN*) fail "on Windows, download the .zip file from $releases" ;;
    *) fail "there is no binary for $platform; build Pico from source" ;;
  esac
}

# download URL FILE
download() {
  if has curl; then
    curl --fail --silent --show-error --location --proto-redir =https --output "$2" -- "$1"
  elif has wget; then
    wget -q -O "$2" -- "$1"
  else
    fail 'this script requires curl or wget'
  fi || fail "cannot download $1; check the network and PICO_VERSION"
}

# Prints the SHA-256 hash of standard input as the first word.
sha256() {
  if has sha256sum; then
    sha256sum
  elif has shasum; then
    shasum -a 256
  else
    fail 'this script requires sha256sum or shasum'
  fi
}

releases=${PICO_RELEASES_URL:-$published_at}
releases=${releases%/}
[ -n "$releases" ] ||
  fail 'this copy of the script is not from a release; set PICO_RELEASES_URL, or build from source'
target=$(detect_target)

directory=${PICO_INSTALL_DIR:-}
if [ -z "$directory" ]; then
  if [ "$(id -u)" -eq 0 ]; then
    directory=/usr/local/bin
  else
    directory=${HOME:?set HOME or PICO_INSTALL_DIR}/.local/bin
  fi
fi
case $directory in /*) ;; *) directory=$PWD/$directory ;; esac
[ ! -d "$directory/pico" ] || fail "$directory/pico is a directory; set PICO_INSTALL_DIR"

# Work next to the destination: /tmp may forbid programs, and a rename can replace a running one.
{ mkdir -p "$directory" && work=$(mktemp -d "$directory/.pico.XXXXXX"); } 2>/dev/null ||
  fail "cannot write to $directory; set PICO_INSTALL_DIR to another directory"
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

release=latest/download
[ -z "${PICO_VERSION:-}" ] || release=download/v${PICO_VERSION#v}
download "$releases/$release/SHA256SUMS" "$work/sums"
line=$(grep -E "^[0-9a-f]{64}  pico-[0-9][0-9A-Za-z.+-]*-$target\\.tar\\.gz\$" "$work/sums") ||
  fail "$releases/$release/SHA256SUMS lists no binary for $target"
archive=${line##* }
version=${archive#pico-}
version=${version%"-$target.tar.gz"}

# Name the version, because the latest release may have changed since the first download.
download "$releases/download/v$version/$archive" "$work/archive"
actual=$(sha256 <"$work/archive")
[ "${actual%% *}" = "${line%% *}" ] ||
  fail "the checksum of $archive is wrong, so nothing was installed; try again"
tar -xzOf "$work/archive" ./pico >"$work/pico" || fail "cannot unpack $archive"
chmod 755 "$work/pico"
"$work/pico" --version >/dev/null </dev/null ||
  fail "the binary for $target does not run on this machine; build Pico from source"
mv -f "$work/pico" "$directory/pico"
printf 'Installed Pico %s as %s\n' "$version" "$directory/pico"

# On macOS and Debian, pico is also the name of an editor.
if [ "$(command -v pico || true)" != "$directory/pico" ]; then
  printf 'To run it as pico, put %s at the start of PATH.\n' "$directory"
fi
}
