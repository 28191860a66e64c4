//! Stable numbers for the TLS profiles of services, which each load of the configuration numbers
//! differently.

use crate::transport::tls::ClientTls;
use crate::transport::wire::{DialProfile, Wires};
use pico_core::agent::{ListenerOptions, Protocol};
use pico_core::host::Wire;
use std::collections::BTreeMap;

/// The TLS profiles that the workers can dial. Equal settings share one profile, and a profile is
/// never removed, because a draining listener may still use it.
pub(super) struct Profiles {
    wires: Wires,
    known: BTreeMap<Key, Wire>,
}

/// The TLS settings, the name for SNI, and the other name that a certificate may have.
type Key = (ClientTls, String, Option<String>);

impl Profiles {
    /// Creates the table for workers that use clones of `wires`, which has the profiles `initial`.
    pub(super) fn new(wires: Wires, initial: &[DialProfile]) -> Self {
        let numbered = initial.iter().zip((0..).map(Wire::Profile));
        let known = numbered.filter_map(|(profile, wire)| Some((key(profile)?, wire))).collect();
        Self { wires, known }
    }

    /// Translates the transports of a listener and its routes, which are indexes into `profiles`.
    pub(super) fn translate(&mut self, listener: &mut ListenerOptions, profiles: &[DialProfile]) {
        let mut translate = |wire: &mut Wire| {
            let Wire::Profile(number) = *wire else { return };
            let profile = usize::try_from(number).ok().and_then(|at| profiles.get(at));
            if let Some((profile, key)) = profile.and_then(|it| Some((it, key(it)?))) {
                let add = || self.wires.add_profile(profile.clone());
                *wire = *self.known.entry(key).or_insert_with(add);
            }
        };
        let backends = listener.routes.iter_mut().map(|route| &mut route.backend);
        let routes = backends.map(|backend| (&mut backend.wire, &mut backend.protocol));
        for (wire, protocol) in routes.chain([(&mut listener.wire, &mut listener.protocol)]) {
            translate(wire);
            if let Some(Protocol::Auto(wire) | Protocol::Http2(wire)) = protocol {
                translate(wire);
            }
        }
    }
}

fn key(profile: &DialProfile) -> Option<Key> {
    let DialProfile::Tls(profile) = profile else { return None };
    if profile.config.is_supplied {
        return None;
    }
    let alias = profile.config.alias.as_ref().map(|name| name.to_str().into_owned());
    Some((profile.config.tls.clone(), profile.name.to_str().into_owned(), alias))
}
