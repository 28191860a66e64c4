//! Chooses the account for an order, and replaces an account that the CA has deactivated.

use super::dates::HOUR;
use super::failure::Failure;
use super::message::Event;
use super::node_state::NodeState;
use super::store::{Account, Change, Key};
use crate::basics::prelude::*;

/// How many accounts may be created in [`ACCOUNT_CREATION_PERIOD`]. Let's Encrypt allows 10 per
/// address.
const NEW_ACCOUNTS_MAX: usize = 3;
const ACCOUNT_CREATION_PERIOD: u64 = 3 * HOUR;

/// The choice of an account during one attempt.
#[derive(Default)]
pub(super) struct AccountSelector {
    /// The accounts that the CA has refused. They are retired only after another account has
    /// worked, because a faulty CA may refuse all accounts for a while.
    refused: Vec<Account>,
}

impl AccountSelector {
    /// Returns the oldest registered account, to which CAA records may refer, or else the oldest
    /// key, or else a new key.
    pub(super) fn choose(&self, local: &mut NodeState) -> Result<Account, Failure> {
        let is_refused =
            |account: &Account| self.refused.iter().any(|refused| refused.key == account.key);
        let usable =
            local.store.accounts().filter(|account| !account.deactivated && !is_refused(account));
        if let Some(account) = usable.min_by_key(|account| (account.url.is_none(), account.created))
        {
            return Ok(account.clone());
        }
        let mut created = local.unix_time();
        let recent = local
            .store
            .accounts()
            .filter(|account| account.created.abs_diff(created) < ACCOUNT_CREATION_PERIOD);
        if recent.count() >= NEW_ACCOUNTS_MAX {
            return Err(Failure::temporary(
                "the CA keeps deactivating new accounts; contact the CA, or change acme.directory",
            ));
        }
        // The time is part of the record's key.
        while local.store.accounts().any(|account| account.created == created) {
            created += 1;
        }
        // The key is stored before it is registered, because a CA may accept the credentials for
        // external account binding only once.
        let key = Key(local.crypto.generate_key()?);
        let account = Account { key, url: None, created, deactivated: false };
        local.write(&Change::Account(&account));
        Ok(account)
    }

    pub(super) fn mark_refused(&mut self, account: &Account) {
        self.refused.push(account.clone());
    }

    /// Stores the account in use once it is registered, and retires the refused accounts once it
    /// has an order.
    pub(super) fn save(&mut self, local: &mut NodeState, account: &Account, has_order: bool) {
        let Some(url) = &account.url else { return };
        if !local.store.accounts().any(|stored| stored == account) {
            local.write(&Change::Account(account));
        }
        if has_order && self.is_replacing() {
            for old in self.refused.drain(..) {
                local.write(&Change::Account(&Account { url: None, deactivated: true, ..old }));
            }
            local.log(Event::AccountReplaced { url: url.as_str().into() });
        }
    }

    pub(super) const fn is_replacing(&self) -> bool {
        !self.refused.is_empty()
    }
}
