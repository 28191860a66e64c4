//! Stable numbers for the TLS profiles of services, which each load of the configuration numbers
//! differently.

use crate::transport::stream::{DialProfile, TransportFactory};
use crate::transport::tls::ClientTls;
use pico_core::agent::{ListenerOptions, Protocol};
use pico_core::host::Transport;
use std::collections::BTreeMap;

/// The TLS profiles that the workers can dial. Equal settings share one profile, and a profile is
/// never removed, because a draining listener may still use it.
pub(super) struct Profiles {
    transports: TransportFactory,
    known: BTreeMap<Key, Transport>,
}

/// The TLS settings, the name for SNI, and the other name that a certificate may have.
type Key = (ClientTls, String, Option<String>);

impl Profiles {
    /// Creates the table for workers that use clones of `transports`, which has the profiles
    /// `initial`.
    pub(super) fn new(transports: TransportFactory, initial: &[DialProfile]) -> Self {
        let numbered = initial.iter().zip((0..).map(Transport::Profile));
        let known =
            numbered.filter_map(|(profile, transport)| Some((key(profile)?, transport))).collect();
        Self { transports, known }
    }

    /// Translates the transports of a listener and its routes, which are indexes into `profiles`.
    pub(super) fn remap_transports(
        &mut self,
        listener: &mut ListenerOptions,
        profiles: &[DialProfile],
    ) {
        let mut translate = |transport: &mut Transport| {
            let Transport::Profile(number) = *transport else { return };
            let profile = usize::try_from(number).ok().and_then(|at| profiles.get(at));
            if let Some((profile, key)) = profile.and_then(|profile| Some((profile, key(profile)?)))
            {
                let add = || self.transports.add_profile(profile.clone());
                *transport = *self.known.entry(key).or_insert_with(add);
            }
        };
        let backends = listener.routes.iter_mut().map(|route| &mut route.backend);
        let routes = backends.map(|backend| (&mut backend.transport, &mut backend.protocol));
        for (transport, protocol) in
            routes.chain([(&mut listener.transport, &mut listener.protocol)])
        {
            translate(transport);
            if let Some(Protocol::Auto(transport) | Protocol::Http2(transport)) = protocol {
                translate(transport);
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
