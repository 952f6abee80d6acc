//! Creates and deletes ACLs. The broker's authorizer must allow access to resources without an ACL.
#![expect(unsafe_code, reason = "the safe interface has no access rules")]

use std::ffi::CString;
use std::ptr;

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

use crate::support::{BROKER_TIMEOUT, Kafka};

/// The broker properties that enable ACLs.
pub(crate) const ACL_PROPERTIES: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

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

/// Allows one user an operation on all resources with a prefix.
pub(crate) fn grant(
    admin: &ClientConfig,
    user: &str,
    (resource, prefix): (Resource, &str),
    operation: Operation,
) {
    bind(
        admin,
        user,
        (resource, PREFIXED, prefix),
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
