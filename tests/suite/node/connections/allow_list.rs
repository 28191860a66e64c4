//! The accounts that an allow list admits (`spec/access.md`).

use pico_core::internal::login::{AllowList, Identity};

#[test]
fn addresses_match_exactly_or_by_their_whole_domain() {
    let list = AllowList::parse(["*@Example.com", " Kim@x.org "]).expect("the list is valid");
    for (email, expected) in [
        ("ann@EXAMPLE.com", true),
        ("kim@x.org", true),
        ("\u{212a}im@x.org", false),
        ("ann@x.org", false),
        ("ann@eu.example.com", false),
        ("ann@example.com.test", false),
        ("ann@notexample.com", false),
        ("ann@x.org@example.com", false),
        ("ann@example.com@x.org", false),
        ("@example.com", false),
    ] {
        let user = Identity { email: Some(email.into()), ..Identity::default() };
        assert_eq!(list.allows(&user), expected, "{email}");
    }
}

#[test]
fn subjects_and_groups_match_only_entries_of_their_own_kind() {
    let list = AllowList::parse(["group:On Call", "user:42", "a@x.org"]).expect("it is valid");
    for (subject, group, expected) in [
        ("42", "other", true),
        ("7", "On Call", true),
        ("7", "on call", false),
        ("On Call", "42", false),
        ("a@x.org", "a@x.org", false),
    ] {
        let (subject, groups) = (subject.into(), vec![group.into()]);
        let user = Identity { subject, groups, ..Identity::default() };
        assert_eq!(list.allows(&user), expected, "{user:?}");
    }
}

#[test]
fn empty_lists_and_unsupported_wildcards_are_rejected() {
    assert!(AllowList::parse([]).is_err());
    for entry in [
        "",
        "*",
        "*@*",
        "*@*.x.org",
        "a*@x.org",
        "@x.org",
        "x.org",
        "a@b@x.org",
        "a@x.org b",
        "group:",
        "group:*",
        "team:a",
    ] {
        assert!(AllowList::parse([entry]).is_err(), "{entry}");
    }
}

#[test]
fn only_github_names_ignore_case_and_no_username_matches_an_id() {
    let list = AllowList::parse(["group:Acme/Ops", "user:Ann", "user:42"]).expect("it is valid");
    for (login, group, expected) in [
        (Some("bob"), "acme/ops", true),
        (None, "acme/ops", false),
        (Some("ann"), "acme", true),
        (Some("42"), "acme", false),
    ] {
        let user = Identity {
            github_login: login.map(Into::into),
            groups: vec![group.into()],
            label: Some("Ann".into()),
            ..Identity::default()
        };
        assert_eq!(list.allows(&user), expected, "{user:?}");
    }
}
