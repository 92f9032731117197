//! DescribeAcls, CreateAcls and DeleteAcls 1-3. There is no authorizer, so all operations are
//! allowed. The responses match those of Kafka without an authorizer.

use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_wire::messages::create_acls_response::AclCreationResult;
use thalweg_wire::messages::delete_acls_response::DeleteAclsFilterResult;
use thalweg_wire::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use thalweg_wire::{ErrorCode, StrBytes, reply};

const CODE: i16 = ErrorCode::SecurityDisabled.code();

fn message() -> Option<StrBytes> {
    let message = "this broker has no authorizer: every client may do everything";
    Some(StrBytes::from_static_str(message))
}

impl Shard {
    pub(super) fn describe_acls(&mut self, context: RequestContext, _request: DescribeAclsRequest) {
        let response = DescribeAclsResponse::default()
            .with_error_code(CODE)
            .with_error_message(message());
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(super) fn create_acls(&mut self, context: RequestContext, request: CreateAclsRequest) {
        let refused = AclCreationResult::default()
            .with_error_code(CODE)
            .with_error_message(message());
        let results = vec![refused; request.creations.len()];
        let response = CreateAclsResponse::default().with_results(results);
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(super) fn delete_acls(&mut self, context: RequestContext, request: DeleteAclsRequest) {
        let refused = DeleteAclsFilterResult::default()
            .with_error_code(CODE)
            .with_error_message(message());
        let results = vec![refused; request.filters.len()];
        let response = DeleteAclsResponse::default().with_filter_results(results);
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }
}
