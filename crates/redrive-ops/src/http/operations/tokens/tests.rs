use super::*;

const TOKEN: &str = "s3cret-s3cret-s3cret";
/// Computed with `sha256sum`.
const ITS_SHA256: &str = "4a3057fd3371720d01f5d351fecab0d7948fd22e15a5c2c2b92b0b2696d3eeca";

#[test]
fn a_token_identifies_its_user_whether_stored_plain_or_hashed() {
    for secret in [
        format!("token = '{TOKEN}'"),
        format!("sha256 = '{ITS_SHA256}'"),
    ] {
        let text = format!(
            "['ada@shop.example']\nrole = 'admin'\n{secret}\n[bob]\nrole = 'viewer'\ntoken = '{TOKEN}2'"
        );
        let tokens = Tokens::read(&text).unwrap();
        assert_eq!(
            tokens.holder(TOKEN),
            Some(&User {
                name: "ada@shop.example".to_owned(),
                role: Role::Admin
            })
        );
        assert_eq!(
            tokens.holder(&format!("{TOKEN}2")).unwrap().role,
            Role::Viewer
        );
        for wrong in ["", &TOKEN[..19], &TOKEN.to_uppercase(), ITS_SHA256] {
            assert_eq!(tokens.holder(wrong), None, "{wrong}");
        }
    }
}

#[test]
fn an_error_has_a_line_and_a_hint_and_never_quotes_a_token() {
    let mistakes = [
        ("", "line 1: the file defines no users"),
        (
            "[ada]\nrole = 'admin'\ntoken = TOKEN",
            "line 3: invalid TOML",
        ),
        ("TOKEN = 'admin'", "line 1: expected a table"),
        (
            "[ada]\nrole = 'TOKEN'",
            "line 2: `ada` has an unknown `role`",
        ),
        ("[ada]\nTOKEN = 'admin'", "line 2: `ada` has an unknown key"),
        (
            "[ada]\nrole = 'admin'\ntoken = 's3cret'",
            "line 3: `ada` has a `token` that is not 16 to",
        ),
        (
            "[ada]\nrole = 'admin'\ntoken = 'TOKEN; Path=/'",
            "line 3: `ada` has a `token`",
        ),
        (
            "[ada]\nrole = 'admin'\nsha256 = 'TOKEN'",
            "line 3: `ada` has a `sha256`",
        ),
        ("\n[ada]\ntoken = 'TOKEN'", "line 2: `ada` needs a `role`"),
        (
            "['']\nrole = 'admin'\ntoken = 'TOKEN'",
            "line 1: a name has",
        ),
        (
            "a = { role = 'admin', token = 'TOKEN' }\nb = { role = 'viewer', token = 'TOKEN' }",
            "line 2: `b` has the token of `a`",
        ),
    ];
    for (text, expected) in mistakes {
        let message = Tokens::read(&text.replace("TOKEN", TOKEN)).unwrap_err();
        assert!(
            message.contains(expected)
                && message.contains("\nhint: ")
                && !message.contains("s3cret"),
            "{message}"
        );
    }
}

#[test]
fn the_errors_of_all_users_are_reported_together() {
    assert_eq!(
        Tokens::read("[b]\n[a]")
            .unwrap_err()
            .matches("\nline ")
            .count(),
        2
    );
}

#[test]
fn a_file_from_windows_is_read_and_a_role_may_have_any_letter_case() {
    let text = format!("\u{feff}[ada]\r\nrole = 'Admin'\r\ntoken = '{TOKEN}'\r\n");
    let file = tempfile::NamedTempFile::new().unwrap();
    for bytes in [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.into_bytes(),
    ] {
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(
            Tokens::load(file.path())
                .unwrap()
                .holder(TOKEN)
                .unwrap()
                .role,
            Role::Admin
        );
    }
}

#[test]
fn an_oversized_file_is_refused_and_a_long_error_list_is_truncated() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(100 << 20).unwrap();
    let message = Tokens::load(file.path()).unwrap_err().to_string();
    assert!(
        message.ends_with("it is larger than the limit of 1MiB"),
        "{message}"
    );
    assert!(
        Tokens::read(&"[a]\n".repeat(15_001))
            .unwrap_err()
            .contains("limit of 30000 keys")
    );
    let message =
        Tokens::read(&(0..100).map(|n| format!("[p{n}]\n")).collect::<String>()).unwrap_err();
    assert_eq!(message.matches("\nline ").count(), 25);
    assert!(
        message.ends_with("the first 25 of 100 problems are shown"),
        "{message}"
    );
}
