#!/bin/sh
# Replaces the program that it is linked as, for the tests of `pico service` and the install script.
# It records each call, prints the file STUBS/PROGRAM.out, and fails if STUBS/PROGRAM.fails exists.
program=${0##*/}
stubs=${0%/*}
printf '%s\n' "$program $*" >>"$stubs/calls"
[ ! -e "$0.fails" ] || { echo 'the stub has failed' >&2; exit 1; }
case "$program $*" in
  'launchctl bootstrap '*) echo loaded >"$stubs/label" ;;
  'launchctl bootout '*) : >"$stubs/label" ;;
  'launchctl print '*/pico-*) [ -s "$stubs/label" ] || exit 113 ;;
  'uname -s') echo Linux; exit ;;
esac
[ ! -e "$0.out" ] || while IFS= read -r line; do printf '%s\n' "$line"; done <"$0.out"
