//! The checks of the schema registry, the handlers and the OIDC issuer.

use std::time::Duration;

use url::Url;

use redrive_auth::AccessTokens;
use redrive_auth::oidc::Issuer;
use redrive_codec::Registry;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_handler::http::needs_tunnel;
use redrive_handler::http::probe::{Accepted, ProbeError, probe};
use redrive_handler::{Handlers, build_with};
use redrive_ops::doctor::{Check, Finding};
use redrive_ops::failure::FailureKind;
use redrive_topology::model::{HandlerSpec, Oidc, Pipeline, Topology};

/// The timeout of a connection to a handler, including TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn registry(topology: &Topology) -> Vec<Finding> {
    let user = topology
        .pipelines
        .iter()
        .find(|pipeline| pipeline.payload.uses_schemas());
    let Some((settings, pipeline)) = topology.schema_registry.as_ref().zip(user) else {
        return vec![Check::Registry.skipped("no pipeline uses a schema registry")];
    };
    let subject = value_subject(pipeline);
    let mut findings = Vec::new();
    for url in &settings.urls {
        findings.push(match Registry::probe(settings, url, &subject).await {
            Ok(()) => Check::Registry.ok(format_args!(
                "{url} responds to a lookup of subject `{subject}`"
            )),
            Err(why) => Check::Registry
                .failed(why)
                .hint("check `urls`, `auth` and `ca-file` under [schema-registry]"),
        });
    }
    findings
}

/// The subject of a source topic's values. It need not exist, so any name that a glob matches will do.
fn value_subject(pipeline: &Pipeline) -> String {
    let list = pipeline
        .policy
        .sources
        .as_ref()
        .map(|sources| &sources.list);
    let listed = list.and_then(|list| list.names().next().or(Some(list.include.first()?.as_str())));
    let topic = listed.unwrap_or(pipeline.source.as_str());
    format!("{}-value", topic.replace('*', "any"))
}

/// Gets an access token, and connects to each server of the handler without sending it a request.
pub(super) async fn handler(pipeline: &Pipeline) -> Vec<Finding> {
    let name = &pipeline.name;
    let HandlerSpec::Http(spec) = &pipeline.handler else {
        return vec![Check::Handler.skipped(format_args!("pipeline `{name}` has no HTTP handler"))];
    };
    let table = format!("[pipeline.{name}.handler.http]");
    let invalid = |why: String| {
        let finding = Check::Handler.failed_as(
            FailureKind::InvalidInput,
            format_args!("pipeline `{name}`: {why}"),
        );
        vec![finding.hint(format_args!("correct it under {table}"))]
    };
    if let Err(error) = build_with(pipeline, &Handlers::new(), &DataWarnings::default(), None) {
        return invalid(error.to_string());
    }
    let mut urls = match spec
        .urls()
        .map(|url| Url::parse(&url.plain))
        .collect::<Result<Vec<_>, _>>()
    {
        Ok(urls) => urls,
        Err(error) => return invalid(error.to_string()),
    };
    urls.sort_by_cached_key(|url| url.origin().ascii_serialization());
    urls.dedup_by_key(|url| url.origin());
    let mut findings = Vec::new();
    if let Ok(Some(tokens)) = AccessTokens::new(&spec.login, spec.ca_file.as_deref()) {
        findings.push(match tokens.current().await {
            Ok(_) => Check::Handler.ok(format_args!(
                "pipeline `{name}`: the token server issues a token"
            )),
            Err(why) => Check::Handler
                .failed(format_args!("pipeline `{name}`: {why}"))
                .hint(format_args!("check `oauth2` under {table}")),
        });
    }
    for url in urls {
        // The path and the query may contain secrets.
        let origin = url.origin().ascii_serialization();
        findings.push(
            match probe(spec, &url, CONNECT_TIMEOUT).await {
                Ok(_) if spec.login.proxy.is_some() && !needs_tunnel(&url, spec.protocol) => {
                    Check::Handler.ok(format_args!(
                        "pipeline `{name}`: the proxy accepts connections; only a request would show whether it reaches {origin}"
                    ))
                }
                Ok(Accepted::Fully) => Check::Handler.ok(format_args!(
                    "pipeline `{name}`: {origin} accepts connections"
                )),
                Ok(Accepted::WithoutCertificate) => Check::Handler
                    .warning(format_args!(
                        "pipeline `{name}`: {origin} asks for a client certificate, and may refuse requests without one"
                    ))
                    .hint(format_args!("set `cert-file` and `key-file` under {table}")),
                Err(error) => Check::Handler
                    .failed(format_args!(
                        "pipeline `{name}`: cannot connect to {origin}: {error}"
                    ))
                    .hint(format_args!("{} under {table}", next_step(&error))),
            },
        );
    }
    findings
}

/// Only warns about an unreachable issuer, because the workers do not need it.
pub(super) async fn issuer(spec: &Oidc) -> Finding {
    let hint = "check `issuer`, `ca-file` and `proxy` under [http.oidc]";
    let keys = match Issuer::new(spec) {
        Ok(issuer) => issuer.probe().await,
        Err(why) => {
            return Check::Oidc
                .failed_as(FailureKind::InvalidInput, why)
                .hint(hint);
        }
    };
    let why = match keys {
        Ok(0) => format!("{} publishes no supported signing key", spec.issuer),
        Ok(_) => return Check::Oidc.ok(format_args!("{} publishes signing keys", spec.issuer)),
        Err(why) => why,
    };
    Check::Oidc
        .warning(format_args!("nobody can sign in with OIDC: {why}"))
        .hint(hint)
}

const fn next_step(error: &ProbeError) -> &'static str {
    match error {
        ProbeError::Connection(_) => "start the handler, or check `url` and `ca-file`",
        ProbeError::CertificateMissing(_) => "set `cert-file` and `key-file`",
        ProbeError::CertificateRefused(_) => "check the issuer and the expiry of `cert-file`",
    }
}
