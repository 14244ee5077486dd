//! gRPC server reflection, in the versions v1 and v1alpha.

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use tonic::codec::CompressionEncoding::Gzip;
use tonic_reflection::{pb, server::Builder};

use super::{Api, auth, request::within};

/// Returns the gRPC services of the client ports. The descriptors also contain the services of the peer port.
pub fn services() -> impl Iterator<Item = &'static str> {
    let standard = [
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
    ];
    standard.into_iter().chain(proto::calls::SERVICES.iter().copied())
}

/// Routes for both versions of the service.
pub fn routes(api: &Api) -> Router<Api> {
    let builder = || {
        let descriptors = [
            proto::FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            // The details of errors.
            tonic_types::pb::FILE_DESCRIPTOR_SET,
            pb::v1::FILE_DESCRIPTOR_SET,
            pb::v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let builder =
            descriptors.into_iter().fold(Builder::configure(), Builder::register_encoded_file_descriptor_set);
        services().fold(builder, |builder, name| builder.with_service_name(name))
    };
    let (valid, bytes_max) = ("the descriptors are generated", api.limits.message_bytes_max);
    let v1 = builder().build_v1().expect(valid).max_decoding_message_size(bytes_max).accept_compressed(Gzip);
    let v1alpha =
        builder().build_v1alpha().expect(valid).max_decoding_message_size(bytes_max).accept_compressed(Gzip);
    Router::new()
        .route_service("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", v1)
        .route_service("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", v1alpha)
        .route_layer(middleware::from_fn_with_state(api.clone(), admit))
}

/// Authorizes a stream, and ends it after the body timeout. Clients open a new one when they need it.
async fn admit(State(api): State<Api>, request: Request, next: Next) -> Response {
    let admitted = auth::registry(request.extensions())
        .and_then(|registry| registry.authorize_reflection().map_err(|error| api.status(error)));
    match admitted {
        Ok(()) => next.run(request.map(|body| within(&api.limits, body))).await,
        Err(status) => status.into_http::<()>().map(|()| Body::empty()),
    }
}
