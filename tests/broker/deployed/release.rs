//! Renders a Helm release and runs its containers as local processes, like a minimal kubelet.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::binary::{Binary, CapturedLog};
use crate::probe::Probes;
use crate::process::eventually;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/helm/tests");

pub(super) struct Release {
    objects: Vec<Value>,
    /// The root directory that all containers share.
    root: TempDir,
}

/// A pod of the StatefulSet.
pub(super) struct Pod {
    pub(super) process: Binary,
    pub(super) probes: Probes,
    pub(super) log: CapturedLog,
}

/// The result of a pod's containers: the first non-zero exit code, and their combined output.
#[derive(Debug)]
pub(super) struct Completion {
    pub(super) code: i32,
    pub(super) output: String,
}

impl Completion {
    #[track_caller]
    pub(super) fn assert_exit(&self, code: i32, expected: &str) {
        assert!(
            self.code == code && self.output.contains(expected),
            "{}: {}",
            self.code,
            self.output
        );
    }
}

impl Release {
    /// Renders the chart with a topology and further values. `files` names values files of the
    /// chart.
    pub(super) fn of(topology: &str, files: &[&str], mut values: Value) -> Self {
        // Each pod would have its own IP address. Here each process needs its own port.
        values["topology"] = json!(topology.replace(
            r#"listen = "127.0.0.1:0""#,
            "listen.env = \"LISTEN\"\nadmin-listen = \"off\""
        ));
        let mut render = Command::new(format!("{CHART}/.venv/bin/python"));
        render
            .arg(format!("{CHART}/render.py"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut render = render
            .spawn()
            .expect("Python for the chart; hint: scripts/setup chart");
        write!(
            render.stdin.take().unwrap(),
            "{}",
            json!({ "files": files, "values": values })
        )
        .unwrap();
        let objects = serde_json::from_slice(&render.wait_with_output().unwrap().stdout)
            .expect("the rendered manifests");
        Self {
            objects,
            root: TempDir::new().unwrap(),
        }
    }

    pub(super) fn object(&self, kind: &str) -> &Value {
        self.objects
            .iter()
            .find(|object| object["kind"] == kind)
            .expect(kind)
    }

    /// Runs the pre-install hook, which sees only other hook resources.
    pub(super) fn hook(&self) -> Completion {
        self.complete(
            &self.object("Job")["spec"]["template"],
            &["containers"],
            "pre-install,pre-upgrade",
        )
    }

    /// Runs the `helm test` pod.
    pub(super) fn test(&self) -> Completion {
        self.complete(self.object("Pod"), &["initContainers", "containers"], "")
    }

    pub(super) fn init_containers(&self) -> Completion {
        self.complete(self.workers(), &["initContainers"], "")
    }

    /// Starts a pod, after its init containers.
    pub(super) fn start(&self, ordinal: u32) -> Pod {
        self.init_containers().assert_exit(0, "");

        let (log, stderr) = CapturedLog::capture();
        let probes = Probes::on_free_port();
        let mut command = self.command(
            self.workers(),
            &self.workers()["spec"]["containers"][0],
            "",
            ordinal,
        );
        let process = Binary::spawn(command.env("LISTEN", probes.address()).stderr(stderr), None);
        Pod {
            process,
            probes,
            log,
        }
    }

    /// The HTTP status of one of the StatefulSet's probes.
    pub(super) fn probe(&self, pod: &Pod, probe: &str) -> Option<u16> {
        let path = text(&self.workers()["spec"]["containers"][0][probe]["httpGet"]["path"]);
        pod.probes.ask(path).map(|response| response.status)
    }

    pub(super) fn until_ready(&self, pod: &Pod) {
        eventually("the pod is ready", || {
            self.probe(pod, "readinessProbe") == Some(200)
        });
    }

    pub(super) fn grace_seconds(&self) -> f64 {
        self.workers()["spec"]["terminationGracePeriodSeconds"]
            .as_f64()
            .unwrap()
    }

    /// Runs a command like `kubectl exec`.
    pub(super) fn exec(&self, args: &[&str]) -> Completion {
        let mut pod = self.workers().clone();
        pod["spec"]["containers"][0]["args"] = json!(args);
        self.complete(&pod, &["containers"], "")
    }

    fn workers(&self) -> &Value {
        &self.object("StatefulSet")["spec"]["template"]
    }

    fn complete(&self, pod: &Value, lists: &[&str], hook: &str) -> Completion {
        let mut printed = String::new();
        for container in lists.iter().flat_map(|list| items(&pod["spec"][list])) {
            let output = self.command(pod, container, hook, 0).output().unwrap();
            printed += &String::from_utf8_lossy(&[output.stdout, output.stderr].concat());
            if !output.status.success() {
                return Completion {
                    code: output.status.code().unwrap(),
                    output: printed,
                };
            }
        }
        Completion {
            code: 0,
            output: printed,
        }
    }

    /// Builds a container's command. It sees only the resources of `hook`, or those of the release
    /// if `hook` is empty.
    fn command(&self, pod: &Value, container: &Value, hook: &str, ordinal: u32) -> Command {
        let data = |kind: &str, name: &Value, hook: &str| {
            let is_there = |object: &Value| {
                object["metadata"]["annotations"]["helm.sh/hook"]
                    .as_str()
                    .unwrap_or("")
                    == hook
            };
            let found = self.objects.iter().find(|object| {
                object["kind"] == kind && object["metadata"]["name"] == *name && is_there(object)
            });
            &found.unwrap_or_else(|| panic!("there is no {kind} {name}"))["data"]
        };
        let inside = |path: &str| format!("{}{path}", self.root.path().display());
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&pod["spec"]["volumes"])
                .find(|volume| volume["name"] == mount["name"])
                .unwrap();
            let folder = inside(text(&mount["mountPath"]));
            fs::create_dir_all(&folder).unwrap();
            let files = match volume.get("configMap") {
                Some(source) => data("ConfigMap", &source["name"], hook).clone(),
                None => annotation_files(pod, &volume["downwardAPI"]),
            };
            for (name, content) in files.as_object().unwrap() {
                // Replace the file atomically, because other containers read it.
                let mut file = tempfile::NamedTempFile::new_in(&folder).unwrap();
                file.write_all(text(content).as_bytes()).unwrap();
                file.persist(format!("{folder}/{name}")).unwrap();
            }
        }
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(items(&container["args"]).map(text))
            .env_clear()
            .env("LISTEN", "127.0.0.1:0")
            .stdin(Stdio::null());
        for variable in items(&container["env"]) {
            let secret = &variable["valueFrom"]["secretKeyRef"];
            let deployed = &variable["valueFrom"]["configMapKeyRef"];
            let field = &variable["valueFrom"]["fieldRef"];
            let value = match variable["value"].as_str() {
                Some(path) if path.starts_with('/') => inside(path),
                Some(value) => value.to_owned(),
                None if secret.is_object() => {
                    let encoded =
                        text(&data("Secret", &secret["name"], hook)[text(&secret["key"])]);
                    String::from_utf8(BASE64_STANDARD.decode(encoded).unwrap()).unwrap()
                }
                None if deployed.is_object() => {
                    // As in an upgrade to the same values, the release's ConfigMap exists already.
                    let map = data("ConfigMap", &deployed["name"], "");
                    let Some(value) = map[text(&deployed["key"])].as_str() else {
                        assert_eq!(deployed["optional"], true);
                        continue;
                    };
                    value.to_owned()
                }
                None => {
                    assert_eq!(
                        field["fieldPath"],
                        "metadata.labels['apps.kubernetes.io/pod-index']"
                    );
                    ordinal.to_string()
                }
            };
            command.env(text(&variable["name"]), value);
        }
        command
    }
}

/// The files of a downward API volume, by name.
fn annotation_files(pod: &Value, volume: &Value) -> Value {
    items(&volume["items"])
        .map(|item| {
            let key = text(&item["fieldRef"]["fieldPath"])
                .trim_start_matches("metadata.annotations['")
                .trim_end_matches("']");
            (
                text(&item["path"]),
                pod["metadata"]["annotations"][key].clone(),
            )
        })
        .collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
}
