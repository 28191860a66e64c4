package pico

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"regexp"
	"strings"

	"pico.invalid/pico/internal/rpc"
)

// The tags of an invite's fields, from spec/profiles.md.
const (
	tagURL = iota + 1
	tagToken
	tagProxyURL
	tagPublicURL
	tagAdminURL
	tagAdminToken
)

var (
	// inviteStart matches an invite of any version, even a damaged one, but not a part of a JWT.
	inviteStart     = regexp.MustCompile(`(?i)(^|[^\w.-])pico\d+[a-z2-7]{32}`)
	notAlphanumeric = regexp.MustCompile(`[^A-Za-z0-9]+`)

	errBadInvite = errors.New("the invite is incomplete, damaged or for a newer version of Pico; copy it again")
	errPlainText = errors.New("the token of an https:// invite must not travel in plain text; use https:// for Server and TCPServer")
)

// unwrapInvite returns the token of the invite in text, or text itself if it contains no invite.
// plain is true if the token would cross a network without TLS.
func unwrapInvite(text string, plain bool) (string, error) {
	var found []byte
	compact := strings.ToUpper(notAlphanumeric.ReplaceAllString(text, ""))
	for _, candidate := range strings.Split(compact, "PICO1")[1:] {
		if fields := decodeInvite(candidate); found == nil {
			found = fields
		} else if fields != nil && !bytes.Equal(fields, found) {
			return "", errors.New("the token contains several different invites; keep only one")
		}
	}
	switch {
	case found != nil:
		return inviteToken(found, plain)
	case inviteStart.MatchString(text):
		// The text must not be sent as a token, because it can contain an admin token.
		return "", errBadInvite
	}
	return text, nil
}

// decodeInvite returns the fields at the start of text, or nil. Other words can follow an invite,
// so only a matching checksum marks its end.
func decodeInvite(text string) []byte {
	if end := strings.IndexAny(text, "0189"); end >= 0 {
		text = text[:end]
	}
	// Zero bits complete the last group of 8 characters, so decoding cannot fail.
	data, _ := base32.StdEncoding.DecodeString(text + strings.Repeat("A", 8-len(text)%8))
	data = data[:len(text)*5/8]
	hash := sha256.New()
	for rest := data; len(rest) >= 3 && fieldSize(rest) <= len(rest); {
		size := fieldSize(rest)
		hash.Write(rest[:size])
		if rest = rest[size:]; bytes.HasPrefix(rest, hash.Sum(nil)[:4]) {
			return data[:len(data)-len(rest)]
		}
	}
	return nil
}

func fieldSize(field []byte) int { return 3 + int(binary.BigEndian.Uint16(field[1:])) }

// inviteToken validates the result of decodeInvite and returns its token. CAs are skipped.
func inviteToken(fields []byte, plain bool) (string, error) {
	values := map[byte]string{}
	for ; len(fields) > 0; fields = fields[fieldSize(fields):] {
		tag, value, valid := fields[0], string(fields[3:fieldSize(fields)]), true
		switch tag {
		case tagURL, tagProxyURL, tagPublicURL, tagAdminURL:
			scheme, rest, _ := strings.Cut(value, "://")
			host, _, _ := strings.Cut(rest, "/")
			valid = (scheme == "http" || scheme == "https") && rpc.IsVisible(rest) &&
				!strings.Contains(host, "@") && !strings.ContainsAny(rest, "?#")
		case tagToken, tagAdminToken:
			valid = rpc.IsVisible(value)
		}
		if !valid {
			return "", errBadInvite
		}
		values[tag] = value
	}
	if values[tagURL] == "" || values[tagToken] == "" {
		return "", errors.New("the invite lacks a URL or a token; ask for a new invite")
	}
	if plain && strings.HasPrefix(values[tagURL], "https:") {
		return "", errPlainText
	}
	return values[tagToken], nil
}
