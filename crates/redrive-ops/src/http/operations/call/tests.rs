use super::*;
use redrive_core::record::HeaderName;

fn call(path: &str, body: &str) -> Result<ApiRequest, ApiError> {
    ApiRequest::read(
        Verb::of(&Method::POST, &format!("/dlq/orders/{path}"))?.1,
        body.as_bytes(),
    )
}

fn mask() -> Mask {
    Mask {
        pointers: Vec::new(),
        headers: vec![HeaderName::new("Token")],
    }
}

#[test]
fn each_request_requires_the_highest_role_that_any_part_needs() {
    let calls = [
        ("ls", "", Role::Viewer),
        (
            "groups",
            r#"{"filter":{"class":"poison","detail-matches":"x","since":"1h"}}"#,
            Role::Viewer,
        ),
        ("show", r#"{"case":"a/0/1#1"}"#, Role::Viewer),
        (
            "show",
            r#"{"case":"a/0/1#1","values":true}"#,
            Role::Operator,
        ),
        (
            "groups",
            r#"{"filter":{"header":["tenant=a"]}}"#,
            Role::Operator,
        ),
        ("ls", r#"{"filter":{"key":"a"}}"#, Role::Operator),
        ("claim", r#"{"filter":{"state":"open"}}"#, Role::Operator),
        (
            "close",
            r#"{"filter":{"state":"open"},"as":"wont-fix","note":"n","keep-blocked":true}"#,
            Role::Operator,
        ),
        ("replay", r#"{"options":{"all":true}}"#, Role::Operator),
        ("jobs/j/pause", "", Role::Operator),
        ("jobs/j/go-on", "", Role::Operator),
        ("select", "", Role::Viewer),
        ("select", r#"{"filter":{"key":"a"}}"#, Role::Operator),
        ("export", "", Role::Viewer),
        ("export", r#"{"values":true}"#, Role::Operator),
        ("export", r#"{"unmask":true}"#, Role::Admin),
        ("ls", r#"{"unmask":true}"#, Role::Admin),
        (
            "replay",
            r#"{"filter":{"header":["tenant=a","tOKEN=guess"]}}"#,
            Role::Admin,
        ),
        (
            "replay",
            r#"{"options":{"force-version":true}}"#,
            Role::Admin,
        ),
        (
            "close",
            r#"{"filter":{"state":"open"},"as":"wont-fix","note":"n","skip-version":true}"#,
            Role::Admin,
        ),
        (
            "edit",
            r#"{"case":"a/0/1#1","value":{"b64":"AP8B"}}"#,
            Role::Admin,
        ),
    ];
    for (path, body, role) in calls {
        let (needed, what) = call(path, body).unwrap().needs(&mask());
        assert!(
            needed == role && !what.contains("guess"),
            "{path} {body}: {needed:?} for {what}"
        );
    }
    assert_eq!(
        call("ls", r#"{"filter":{"key":"a"}}"#)
            .unwrap()
            .needs(&Mask::default())
            .0,
        Role::Viewer
    );
}

#[test]
fn the_filter_of_a_job_is_masked_by_role() {
    let filter = FilterArgs {
        header: vec!["tenant=a".to_owned(), "token=b".to_owned()],
        ..FilterArgs::default()
    };
    let shown = |role| filter_for_role(role, &filter, &mask()).join(" ");
    assert_eq!(
        shown(Role::Viewer),
        "--header=tenant=*** --header=token=***"
    );
    assert_eq!(
        shown(Role::Operator),
        "--header=tenant=a --header=token=***"
    );
    assert_eq!(shown(Role::Admin), "--header=tenant=a --header=token=b");
}

#[test]
fn invalid_requests_are_rejected_with_a_reason() {
    let bodies = [
        ("ls", "[]", "cannot be read"),
        (
            "ls",
            r#"{"filter":{"clas":"poison"}}"#,
            "unknown field `clas`",
        ),
        ("ls", r#"{"rows":0}"#, "`rows`"),
        ("ls", r#"{"after":"2"}"#, "not a cursor"),
        ("replay", r#"{"value":"edited"}"#, "takes no `value`"),
        ("replay", r#"{"ticket":"a\nb"}"#, "`ticket`"),
        ("claim", r#"{"yes":true}"#, "no `filter`"),
        ("claim", r#"{"lease":"0s"}"#, "`lease`"),
        (
            "close",
            r#"{"as":"recovered","note":"n"}"#,
            "not a closed state",
        ),
        ("close", r#"{"as":"wont-fix","note":" "}"#, "needs `note`"),
        (
            "edit",
            r#"{"case":"a/0/1#1","value":{"masked":"***"}}"#,
            "needs `value`",
        ),
        ("jobs/a.b/pause", "", "replay id"),
        ("jobs/a/pause/more", "", "there is no `POST"),
    ];
    for (path, body, why) in bodies {
        let ApiError { words, .. } = call(path, body).unwrap_err();
        assert!(words.contains(why), "{path} {body}: {words}");
    }
    assert!(call("ls", &format!(r#"{{"filter":{}"#, "[".repeat(60_000))).is_err());
    assert!(Verb::of(&Method::GET, "/dlq/orders/jobs/a/cancel").is_err());
}
