//! Tenants, credentials, rules, domains and ports: the objects that are managed at run time
//! (`spec/objects.md`).
//!
//! Each object is a replicated record whose value is an [`Entry`]. The [`Index`] decodes changed
//! records into a [`Registry`], which all parts of the node share and enforce. The routes that
//! change the objects are in `server::management`.
//!
//! Entries have version vectors, because a wrong clock or a partition must not undo the removal of
//! access. The registry is copy-on-write, and each recipient compares it with its previous copy by
//! pointer, so the cost of a change does not depend on the number of tenants.

pub(crate) mod domain;
mod domain_index;
pub(crate) mod entry;
pub(crate) mod grants;
mod index;
mod objects;
pub(crate) mod port;
mod port_index;
mod registry;
pub(crate) mod token;
pub(crate) mod usage;

pub use domain::Domain;
pub(crate) use domain_index::DomainIndex;
pub use entry::reconcile;
pub(crate) use entry::{Entry, Object};
pub use index::Index;
pub(crate) use index::{credential_prefix, owner_epoch, tenant_rule_records};
pub use objects::{
    Creator, Credential, Scope, Tenant, TenantLimits, owning_tenant, parse_tenant_name,
};
pub(crate) use port_index::PortIndex;
pub(crate) use registry::bounded_name;
pub use registry::{ActiveCredential, OpenPort, Registry, TenantState};
