//! DescribeAcls, CreateAcls and DeleteAcls 1-3. There is no authorizer, so all operations are
//! allowed. The responses match those of Kafka without an authorizer.

use thalweg_wire::messages::create_acls_response::AclCreationResult;
use thalweg_wire::messages::delete_acls_response::DeleteAclsFilterResult;
use thalweg_wire::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use thalweg_wire::{ErrorCode, StrBytes};

const CODE: i16 = ErrorCode::SecurityDisabled.code();

fn message() -> Option<StrBytes> {
    let message = "this broker has no authorizer: every client may do everything";
    Some(StrBytes::from_static_str(message))
}

pub fn describe_acls(_request: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(CODE)
        .with_error_message(message())
}

pub fn create_acls(request: CreateAclsRequest) -> CreateAclsResponse {
    let refused = AclCreationResult::default()
        .with_error_code(CODE)
        .with_error_message(message());
    let results = vec![refused; request.creations.len()];
    CreateAclsResponse::default().with_results(results)
}

pub fn delete_acls(request: DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult::default()
        .with_error_code(CODE)
        .with_error_message(message());
    let results = vec![refused; request.filters.len()];
    DeleteAclsResponse::default().with_filter_results(results)
}
