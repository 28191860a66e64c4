//! `GET /usage` (`spec/management.md`).

use super::completeness::Completeness;
use super::{Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::api::management::Usage;
use crate::cluster::management::{parse_tenant_name, usage};
use crate::cluster::records::{Kind, Record};
use crate::node::api::query::Parameters;
use crate::node::model::status::Paging;
use crate::protocols::head::accept_quality;
use crate::proxy::local_response::{self, Reply};
use crate::proxy::traffic::Totals;
use jiff::civil::Date;
use serde_json::json;

struct Query {
    tenant: Option<String>,
    is_monthly: bool,
    /// The inclusive bounds, which are compared with dates as text.
    from: String,
    to: String,
    /// The tenant and the period of the previous page's last row.
    after: (String, String),
    limit: Option<usize>,
    is_csv: bool,
    requires_final: bool,
}

pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let query = Query::parse(tx)?;
    let Completeness { first_unsettled_day: open_day, mut gaps } = Completeness::of(tx);
    let (year, month, day) = UnixTime::from_unix(open_day * usage::DAY_SECONDS).date();
    let final_before = format!("{year:04}-{month:02}-{day:02}");
    if query.to < final_before {
        gaps.clear();
    } else if query.requires_final {
        let open = format!("it can still change from {final_before} on");
        let why = gaps.first().map_or(open.as_str(), |(_, why)| *why);
        let message = format!("the usage is not final, because {why}; retry later");
        return Err(Error::new(409, "not_final", message));
    }
    if query.tenant.as_ref().is_some_and(|name| tx.registry().tenant(name).is_none()) {
        gaps.push(("unknown_tenant", "there is no tenant with this name"));
    }
    let first = query.tenant.as_deref().unwrap_or(&query.after.0);
    let others = tx.records.iter_after(Kind::TENANT, first.as_bytes()).map(Record::key_text);
    let tenants = [first].into_iter().chain(others.take_while(|_| query.tenant.is_none()));
    let mut all = tenants.flat_map(|tenant| query.rows(tx, tenant));
    let limit = query.limit.unwrap_or(if query.is_csv { CSV_ROWS_MAX } else { Paging::USUAL });
    let rows: Vec<Usage> = all.by_ref().take(limit).collect();
    let next = all.next().and(rows.last()).map(|row| format!("{}/{}", row.tenant, row.period));
    if !query.is_csv {
        let mut output = Output::new(&json!({
            "usage": rows, "next": next, "complete": gaps.is_empty(), "final_before": final_before,
        }));
        for (code, why) in gaps {
            output.add_warning(code, &format!("the usage may be incomplete, because {why}"));
        }
        return Ok(output);
    }
    if next.is_some() && query.limit.is_none() {
        let why = format!("the result exceeds {CSV_ROWS_MAX} rows; set from and to, or limit");
        return Err(Error::from_reason(Reason::InvalidQuery, why));
    }
    let mut reply = csv_response(&rows, &tx.command.query, next);
    reply.0.fields.push(b"x-pico-final-before", final_before.as_bytes());
    if !gaps.is_empty() {
        let codes: Vec<_> = gaps.iter().map(|(code, _)| *code).collect();
        reply.0.fields.push(b"x-pico-incomplete", codes.join(", ").as_bytes());
    }
    Ok(Output::raw(reply))
}

impl Query {
    fn parse(tx: &Transaction<'_>) -> Result<Self, Error> {
        let mut parameters = Parameters::from_query(&tx.command.query)?;
        let mut choice = |name, [no, yes]: [&str; 2]| {
            parameters.take_with(name, |text| (text == no || text == yes).then_some(text == yes))
        };
        let is_monthly = choice("period", ["day", "month"])?.unwrap_or(false);
        let requires_final = choice("final", ["false", "true"])?.unwrap_or(false);
        let is_csv = choice("format", ["json", "csv"])?.unwrap_or_else(|| {
            accept_quality(&tx.command.head, "text/csv")
                > accept_quality(&tx.command.head, "application/json")
        });
        let tenant = parameters.take_with("tenant", |text| parse_tenant_name(text).ok())?;
        let from = parameters.take_with("from", |text| parse_date(text, "01"))?.unwrap_or_default();
        let to = parameters.take_with("to", |text| parse_date(text, "31"))?;
        if requires_final && to.is_none() {
            return Err(Error::from_reason(Reason::InvalidQuery, "parameter final requires to"));
        }
        let to = to.unwrap_or_else(|| "9999-12-31".into());
        let cursor = |text: &str| text.split_once('/').map(|(name, at)| (name.into(), at.into()));
        let after = parameters.take_with("after", cursor)?.unwrap_or_default();
        let limit = parameters.take_number("limit", 1..=to_u64(Paging::MOST))?.map(to_usize);
        parameters.reject_unknown()?;
        if from > to {
            return Err(Error::from_reason(
                Reason::InvalidQuery,
                "parameter from must not be after to",
            ));
        }
        tenant.iter().try_for_each(|name| tx.require_owner(name))?;
        let tenant = tx.caller_tenant().map(String::from).or(tenant);
        let from =
            from.max(usage::oldest_retained_month(UnixTime::from_unix(tx.request.received_at)));
        Ok(Self { tenant, is_monthly, from, to, after, limit, is_csv, requires_final })
    }

    fn rows(&self, tx: &Transaction<'_>, tenant: &str) -> Vec<Usage> {
        let mut periods = BTreeMap::<String, Totals>::new();
        let days = usage::by_day(tx.records, tx.registry(), tenant, (&self.from, &self.to));
        for (date, totals) in days {
            let period = if self.is_monthly { format!("{date:.7}") } else { date };
            if (tenant, &period) > (self.after.0.as_str(), &self.after.1) {
                periods.entry(period).or_default().add(totals);
            }
        }
        let row = |(period, Totals { requests, connections, bytes_in, bytes_out })| Usage {
            tenant: tenant.into(),
            period,
            requests,
            connections,
            bytes_in,
            bytes_out,
        };
        periods.into_iter().map(row).collect()
    }
}

/// Validates `YYYY-MM-DD`, or completes `YYYY-MM` with `day`.
fn parse_date(text: &str, day: &str) -> Option<String> {
    let is_date = |text: &str| {
        text.len() == 10 && text.parse::<Date>().is_ok_and(|date| format!("{date}") == text)
    };
    if is_date(text) {
        return Some(text.into());
    }
    is_date(&format!("{text}-01")).then(|| format!("{text}-{day}"))
}

fn csv_response(rows: &[Usage], query: &str, next: Option<String>) -> Reply {
    let mut text = format!("{}\r\n", Usage::CSV_HEADER);
    text.extend(rows.iter().map(|row| row.to_csv() + "\r\n"));
    let mut reply = local_response::json(200, text.as_bytes());
    reply.0.fields.set(b"content-type", b"text/csv; charset=utf-8");
    if let Some(next) = next {
        let kept: Vec<_> = query.split('&').filter(|pair| !pair.starts_with("after=")).collect();
        let link = format!("<?{}&after={next}>; rel=\"next\"", kept.join("&"));
        reply.0.fields.push(b"link", link.as_bytes());
    }
    reply
}

/// The maximum number of rows in a CSV response without paging, which are about 5 MB.
const CSV_ROWS_MAX: usize = 100_000;
