//! Parses `[schema-registry]`.

use std::path::PathBuf;
use std::time::Duration;

use crate::code::Code;
use crate::handler::http::{TIMEOUTS, ca_file, token};
use crate::model::{Auth, SchemaRegistry, Token};
use crate::parser::{Read, Reading};
use crate::section::{Field, Section};
use crate::value::{Told, or};
use crate::{address, keys};

const DAY: Duration = Duration::from_secs(86_400);

/// Parses the table if it is present.
pub(super) fn read(reading: &Reading<'_>, top: &Section<'_>) -> Read<Option<SchemaRegistry>> {
    let section = top.section(reading, "schema-registry", keys::REGISTRY);
    if !section.is_present() {
        return section.whole.map(|()| None);
    }
    let time = |key, default, bounds| {
        or(section.field(key), Duration::from_secs(default), |field| {
            field.duration(reading, &bounds)
        })
    };
    let (timeout, unknown_after) = (
        time("timeout", 5, TIMEOUTS),
        time("unknown-schema-after", 60, Duration::ZERO..=DAY),
    );
    let auth = or(section.field("auth"), None, |field| {
        auth(reading, &field).map(Some)
    });
    let ca_file = or(section.field("ca-file"), None, |field| {
        ca_file(reading, &field).map(Some)
    });
    let auto_register = or(section.field("auto-register"), false, |field| {
        field.switch(reading, false, true)
    });
    let urls = urls(
        reading,
        &section.required(reading, "urls", "urls = [\"http://localhost:8081\"]")?,
    )?;
    Ok(Some(SchemaRegistry {
        urls,
        auth,
        ca_file,
        timeout,
        unknown_after,
        auto_register,
    }))
}

/// Each string may be a comma-separated list, as is usual in environment variables.
fn urls(reading: &Reading<'_>, field: &Field<'_>) -> Read<Vec<String>> {
    let mut urls = Vec::new();
    for item in field.one_or_more(reading) {
        match item.told(reading) {
            Ok(told) => urls.extend(told.text.split(',').map(|text| url(reading, &told, text))),
            Err(reported) => urls.push(Err(reported)),
        }
    }
    if urls.is_empty() {
        return Err(reading.report(
            Code::OutOfRange,
            &field.at,
            format!("`{}` is empty", field.path),
        ));
    }
    urls.into_iter().collect()
}

fn url(reading: &Reading<'_>, all: &Told, text: &str) -> Read<String> {
    let told = Told {
        text: text.trim().to_owned(),
        ..all.clone()
    };
    let url = address::url_of(reading, &told, &address::REGISTRY)?;
    if url.contains('?') {
        reading.hide(&told.at);
        let (message, hint) = (
            "the URL of a registry has no query",
            "leave out what follows `?`",
        );
        return Err(reading.report_with_hint(Code::BadUrl, &told.at, message, hint));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

fn auth(reading: &Reading<'_>, field: &Field<'_>) -> Read<Auth> {
    if !field.value.is_table() {
        // It may be `user:password`.
        reading.hide(&field.at);
    }
    let section = field.section(reading, keys::AUTH)?;
    let bearer = section.field("token").map(|field| token(reading, &field));
    let password = section.field("password").map(|field| {
        let text = field.text(reading)?;
        Ok(field
            .file()
            .map_or(Token::Fixed(text), |path| Token::File(PathBuf::from(path))))
    });
    match (section.field("user"), password, bearer) {
        (Some(user), Some(password), None) => Ok(Auth {
            user: Some(user.string(reading)?),
            secret: password?,
        }),
        (None, None, Some(bearer)) => Ok(Auth {
            user: None,
            secret: bearer?,
        }),
        _ => {
            let message = format!("`{}` takes `user` and `password`, or `token`", field.path);
            let hint =
                "like `auth = { user = \"shop\", password = { env = \"REGISTRY_PASSWORD\" } }`";
            Err(reading.report_with_hint(Code::MissingKey, &field.key_at, message, hint))
        }
    }
}
