//! The two clusters of a migration.

use crate::api::ApiError;
use crate::args::GlobalArgs;
use crate::contexts::Contexts;
use crate::failure::{CommandError, MigrateError, Side};
use crate::session::Session;
use crate::target::Target;
use crate::version::{Feature, Version, require};

const MIGRATING: Feature = Feature {
    what: "Moving single connectors",
    since: Version::new(3, 6),
    hint: Some("move all connectors at once, as docs/migrate/migrating.md describes"),
};

pub(super) struct Sides<'a> {
    pub(super) connect: Session<'a>,
    pub(super) towpath: &'a Session<'a>,
}

impl<'a> Sides<'a> {
    /// Connects to both clusters. `connect` is Kafka Connect's URL or the name of a context.
    pub(super) async fn open(
        towpath: &'a Session<'a>,
        global: &GlobalArgs,
        connect: &str,
    ) -> Result<Self, CommandError> {
        let target = if connect.contains(':') {
            Target::parse(connect)?
        } else {
            Target::from_context(&Contexts::load(global.config.clone())?.get(connect)?)?
        };
        let connect = Session::open(towpath.printer, target, global.timeout).await;
        let sides = Self {
            connect: connect.map_err(with_connect_hint)?,
            towpath,
        };

        let connect = sides
            .kafka_cluster_id(Side::Connect)
            .await
            .map_err(with_connect_hint)?;
        let towpath = sides.kafka_cluster_id(Side::Towpath).await?;
        // Accept an empty Kafka cluster ID from Towpath, which may not know it without workers. A rollback must still
        // work then.
        if connect != towpath && !towpath.is_empty() {
            return Err(MigrateError::OtherKafka { connect, towpath }.into());
        }
        require(&sides.connect.cluster, MIGRATING).await?;
        Ok(sides)
    }

    pub(super) fn session(&self, side: Side) -> &Session<'a> {
        match side {
            Side::Connect => &self.connect,
            Side::Towpath => self.towpath,
        }
    }

    /// Returns the Kafka cluster id of a side. Fails if Kafka Connect answers where Towpath is expected, or vice versa.
    async fn kafka_cluster_id(&self, expected: Side) -> Result<String, CommandError> {
        let session = self.session(expected);
        let info = session.cluster.info().await?;
        if info.towpath_version.is_some() != (expected == Side::Towpath) {
            return Err(MigrateError::WrongSide {
                url: session.url.clone(),
                expected,
            }
            .into());
        }
        Ok(info.kafka_cluster_id)
    }
}

/// Replaces the errors whose hints are about `--cluster` and the current context, which name Towpath here.
fn with_connect_hint(failure: CommandError) -> CommandError {
    match failure {
        CommandError::Api(error) if error.is_plaintext_port() => error.into(),
        CommandError::Api(ApiError::Connect { url, cause }) => {
            MigrateError::Unreachable { url, cause }.into()
        }
        CommandError::Api(ApiError::UnexpectedResponse { url, .. }) => {
            let expected = Side::Connect;
            MigrateError::WrongSide { url, expected }.into()
        }
        other => other,
    }
}
