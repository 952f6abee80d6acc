//! Creates and deletes ACLs. Except for `grant`, the broker's authorizer must allow access to
//! resources without an ACL.
#![expect(unsafe_code, reason = "the safe interface has no access rules")]

use std::ffi::CString;
use std::ptr;
use std::sync::OnceLock;

use rdkafka::ClientConfig;
use rdkafka::bindings as c;
use rdkafka::bindings::rd_kafka_AclOperation_t as Operation;
use rdkafka::bindings::rd_kafka_AclPermissionType_t as Permission;
use rdkafka::bindings::rd_kafka_ResourcePatternType_t::{
    RD_KAFKA_RESOURCE_PATTERN_LITERAL as LITERAL, RD_KAFKA_RESOURCE_PATTERN_PREFIXED as PREFIXED,
};
use rdkafka::bindings::rd_kafka_ResourceType_t as Resource;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
use serde_json::Value;

use crate::dead_letters::incident::ends;
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};

/// The broker properties that enable ACLs.
pub(crate) const ACL_PROPERTIES: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

/// The client properties for [`locked_broker`], without the user and the password.
pub(crate) const LOGIN: [(&str, &str); 2] = [
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
];

/// A broker that denies everything without an ACL. Its users are the superuser `admin`, and one
/// named after each role. Every password is `right`.
pub(crate) fn locked_broker() -> &'static Kafka {
    static BROKER: OnceLock<Kafka> = OnceLock::new();
    BROKER.get_or_init(|| {
        let properties = [
    "listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.client.sasl.enabled.mechanisms=PLAIN",
    "listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
     username=\"admin\" password=\"right\" user_admin=\"right\" user_worker=\"right\" user_operator=\"right\" \
     user_provisioner=\"right\";",
    ACL_PROPERTIES[0],
    "super.users=User:admin;User:ANONYMOUS",
];
        let login = [LOGIN, [("sasl.username", "admin"), ("sasl.password", "right")]].concat();
        Kafka::long_lived("locked", &login, |launcher| launcher.start(Vec::new(), &properties))
    })
}

/// An operation on a resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclOperation {
    ReadTopic,
    WriteTopic,
    DescribeTopicConfigs,
    AlterTopicConfigs,
    JoinGroup,
    UseTransactionalId,
}

impl AclOperation {
    const fn parts(self) -> (Resource, Operation) {
        match self {
            Self::ReadTopic => (
                Resource::RD_KAFKA_RESOURCE_TOPIC,
                Operation::RD_KAFKA_ACL_OPERATION_READ,
            ),
            Self::WriteTopic => (
                Resource::RD_KAFKA_RESOURCE_TOPIC,
                Operation::RD_KAFKA_ACL_OPERATION_WRITE,
            ),
            Self::DescribeTopicConfigs => (
                Resource::RD_KAFKA_RESOURCE_TOPIC,
                Operation::RD_KAFKA_ACL_OPERATION_DESCRIBE_CONFIGS,
            ),
            Self::AlterTopicConfigs => (
                Resource::RD_KAFKA_RESOURCE_TOPIC,
                Operation::RD_KAFKA_ACL_OPERATION_ALTER_CONFIGS,
            ),
            Self::JoinGroup => (
                Resource::RD_KAFKA_RESOURCE_GROUP,
                Operation::RD_KAFKA_ACL_OPERATION_READ,
            ),
            Self::UseTransactionalId => (
                Resource::RD_KAFKA_RESOURCE_TRANSACTIONAL_ID,
                Operation::RD_KAFKA_ACL_OPERATION_WRITE,
            ),
        }
    }
}

/// Denies everyone this operation on the named resource.
pub(crate) fn deny(kafka: &Kafka, right: AclOperation, name: &str) {
    let (resource, operation) = right.parts();
    // Once a resource has any ACL, other operations need an explicit allow.
    rule(
        kafka,
        resource,
        name,
        Operation::RD_KAFKA_ACL_OPERATION_ALL,
        Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW,
    );
    rule(
        kafka,
        resource,
        name,
        operation,
        Permission::RD_KAFKA_ACL_PERMISSION_TYPE_DENY,
    );
}

/// Allows only this operation, and the implied Describe, on the named resource.
pub(crate) fn allow_only(kafka: &Kafka, right: AclOperation, name: &str) {
    let (resource, operation) = right.parts();
    rule(
        kafka,
        resource,
        name,
        operation,
        Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW,
    );
}

/// The ACLs that `redrive acls` lists for a role.
pub(crate) fn acls_of(topology: &str, role: &str) -> Vec<Value> {
    let (listed, _) = ends(topology, 0, &format!("acls --role {role} --output json"));
    let listed: Value = serde_json::from_str(&listed).unwrap();
    listed["acls"].as_array().unwrap().clone()
}

/// Gives a user one of the ACLs from [`acls_of`].
pub(crate) fn grant(kafka: &Kafka, user: &str, acl: &Value) {
    let field = |name: &str| acl[name].as_str().unwrap();
    let resource = match field("resource_type") {
        "topic" => Resource::RD_KAFKA_RESOURCE_TOPIC,
        "group" => Resource::RD_KAFKA_RESOURCE_GROUP,
        "transactional-id" => Resource::RD_KAFKA_RESOURCE_TRANSACTIONAL_ID,
        other => panic!("resource type {other}"),
    };
    let pattern = match field("pattern_type") {
        "literal" => LITERAL,
        "prefixed" => PREFIXED,
        other => panic!("pattern type {other}"),
    };
    let operation = match field("operation") {
        "read" => Operation::RD_KAFKA_ACL_OPERATION_READ,
        "write" => Operation::RD_KAFKA_ACL_OPERATION_WRITE,
        "create" => Operation::RD_KAFKA_ACL_OPERATION_CREATE,
        "delete" => Operation::RD_KAFKA_ACL_OPERATION_DELETE,
        "alter" => Operation::RD_KAFKA_ACL_OPERATION_ALTER,
        "describe" => Operation::RD_KAFKA_ACL_OPERATION_DESCRIBE,
        "describe-configs" => Operation::RD_KAFKA_ACL_OPERATION_DESCRIBE_CONFIGS,
        "alter-configs" => Operation::RD_KAFKA_ACL_OPERATION_ALTER_CONFIGS,
        other => panic!("operation {other}"),
    };
    bind(
        &kafka.config(),
        user,
        (resource, pattern, field("name")),
        operation,
        Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW,
    );
}

fn rule(
    kafka: &Kafka,
    resource: Resource,
    name: &str,
    operation: Operation,
    permission: Permission,
) {
    bind(
        &kafka.config(),
        "*",
        (resource, LITERAL, name),
        operation,
        permission,
    );
}

fn bind(
    admin: &ClientConfig,
    user: &str,
    (resource, pattern, name): (Resource, c::rd_kafka_ResourcePatternType_t, &str),
    operation: Operation,
    permission: Permission,
) {
    let client: BaseConsumer = admin.create().expect("a client");
    let user = CString::new(format!("User:{user}")).expect("a name");
    let name = CString::new(name).expect("a name");
    let mut words = [0; 200];
    // SAFETY: all strings and the client outlive the calls; everything made here is destroyed here, in the order that the
    // client's manual gives.
    unsafe {
        let rk = client.client().native_ptr();
        let mut acl = c::rd_kafka_AclBinding_new(
            resource,
            name.as_ptr(),
            pattern,
            user.as_ptr(),
            c"*".as_ptr(),
            operation,
            permission,
            words.as_mut_ptr(),
            words.len(),
        );
        assert!(!acl.is_null(), "{words:?}");
        let queue = c::rd_kafka_queue_new(rk);
        c::rd_kafka_CreateAcls(rk, &raw mut acl, 1, ptr::null(), queue);
        let event = c::rd_kafka_queue_poll(queue, millis());
        assert!(!event.is_null(), "no answer");
        assert_eq!(c::rd_kafka_event_error(event), RD_KAFKA_RESP_ERR_NO_ERROR);
        let mut count = 0;
        let results = c::rd_kafka_CreateAcls_result_acls(
            c::rd_kafka_event_CreateAcls_result(event),
            &raw mut count,
        );
        assert_eq!(count, 1);
        assert!(
            c::rd_kafka_acl_result_error(*results).is_null(),
            "the rule is refused"
        );
        c::rd_kafka_event_destroy(event);
        // The controller responds before the broker has the rule. A binding is also a filter.
        eventually("the broker applies the rule", || {
            c::rd_kafka_DescribeAcls(rk, acl, ptr::null(), queue);
            let event = c::rd_kafka_queue_poll(queue, millis());
            assert!(!event.is_null(), "no answer");
            assert_eq!(c::rd_kafka_event_error(event), RD_KAFKA_RESP_ERR_NO_ERROR);
            let result = c::rd_kafka_event_DescribeAcls_result(event);
            c::rd_kafka_DescribeAcls_result_acls(result, &raw mut count);
            c::rd_kafka_event_destroy(event);
            count > 0
        });
        c::rd_kafka_queue_destroy(queue);
        c::rd_kafka_AclBinding_destroy(acl);
    }
}

/// Removes the restrictions from the named resource.
pub(crate) fn remove_acls(kafka: &Kafka, right: AclOperation, name: &str) {
    let client: BaseConsumer = kafka.config().create().expect("a client");
    let name = CString::new(name).expect("a name");
    let mut words = [0; 200];
    // SAFETY: as above.
    unsafe {
        let rk = client.client().native_ptr();
        let mut filter = c::rd_kafka_AclBindingFilter_new(
            right.parts().0,
            name.as_ptr(),
            LITERAL,
            ptr::null(),
            ptr::null(),
            Operation::RD_KAFKA_ACL_OPERATION_ANY,
            Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ANY,
            words.as_mut_ptr(),
            words.len(),
        );
        assert!(!filter.is_null(), "{words:?}");
        let queue = c::rd_kafka_queue_new(rk);
        c::rd_kafka_DeleteAcls(rk, &raw mut filter, 1, ptr::null(), queue);
        let event = c::rd_kafka_queue_poll(queue, millis());
        assert!(!event.is_null(), "no answer");
        assert_eq!(c::rd_kafka_event_error(event), RD_KAFKA_RESP_ERR_NO_ERROR);
        c::rd_kafka_event_destroy(event);
        c::rd_kafka_queue_destroy(queue);
        c::rd_kafka_AclBinding_destroy(filter);
    }
}

fn millis() -> i32 {
    i32::try_from(BROKER_TIMEOUT.as_millis()).expect("within an integer")
}
