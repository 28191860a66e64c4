//! Apache's variant of MD5 crypt, as implemented by `apr_md5_encode` in APR-util.
//!
//! The algorithm is Poul-Henning Kamp's md5crypt with `$apr1$` as its magic string.

use md5::{Digest as _, Md5};
use subtle::ConstantTimeEq as _;

/// Returns `true` if `hash`, of the form `$apr1$salt$digest`, is the hash of `password`.
pub(super) fn verify(password: &[u8], hash: &str) -> bool {
    let parts = hash.strip_prefix(MAGIC).and_then(|rest| rest.split_once('$'));
    parts.is_some_and(|(salt, expected)| {
        encode(digest(password, salt.as_bytes())).ct_eq(expected.as_bytes()).into()
    })
}

fn digest(password: &[u8], salt: &[u8]) -> [u8; 16] {
    let alternate = md5(&[password, salt, password]);
    let mut input = [password, MAGIC.as_bytes(), salt].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        input.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    (0..ROUNDS).fold(md5(&[&input]), |digest, round| {
        let (first, last) =
            if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        let second = if round % 3 == 0 { &[] } else { salt };
        let third = if round % 7 == 0 { &[] } else { password };
        md5(&[first, second, third, last])
    })
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    parts.iter().fold(Md5::new(), Md5::chain_update).finalize().into()
}

/// Permutes the bytes and encodes them in crypt's Base64, which starts with the lowest bits.
fn encode(digest: [u8; 16]) -> Vec<u8> {
    const ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let bits = u128::from_le_bytes(ORDER.map(|at| digest[at]));
    (0..22).map(|at| DIGITS[(bits >> (6 * at) & 63) as usize]).collect()
}

const MAGIC: &str = "$apr1$";
const ROUNDS: u32 = 1_000;
