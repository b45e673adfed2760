//! The schema registry client for converters: IDs, schemas, subjects and the wire format. It treats schema texts as
//! opaque and leaves their interpretation to the converters.

mod api;
mod apicurio;
mod by_schema;
mod cache;
mod client;
mod converter;
mod keys;
mod recent;
pub mod recursion;
mod registry;
mod registry_serde;
mod rules;
mod schema;
mod scratch;
mod settings;
mod subject;
#[doc(hidden)]
pub mod testing;
mod wire;

pub use apicurio::{ApicurioFormat, IdKind, IdSize};
pub use by_schema::BySchema;
pub use converter::{
    Outgoing, PayloadConverter, RegistryConverter, prefix_data_error, unreadable_schema, unwritable_schema,
};
pub use keys::{config_keys, transport_keys};
pub use registry_serde::{Format, Payload, RegistrySerde, Resolved};
pub use schema::{KnownSchema, Reference, SchemaText, SchemaType};
pub use scratch::ScratchRegistry;
