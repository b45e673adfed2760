//! Finds AWS credentials as the Java SDK does, and caches them.

mod cache;
mod instance;
mod outage;

use std::sync::atomic::{AtomicBool, Ordering};

use reqsign_aws_v4 as aws;
use reqsign_core::{
    CommandExecute, CommandOutput, Context, Error, FileRead, HttpSend, ProvideCredential,
    ProvideCredentialChain,
};
use reqsign_crypto_rustcrypto::RustCryptoProvider;

pub use cache::Cache;
pub use instance::InstanceRole;
use outage::OutageWatch;
pub use outage::{TRANSIENT_CODES, error_code};

/// The default provider chain, in the Java SDK's order: environment, web identity, profile, container, EC2 instance.
/// It never skips a provider whose service is unavailable, because the next one may have another identity.
#[derive(Debug)]
pub struct DefaultChain {
    configured: aws::DefaultCredentialProvider,
    /// The EC2 provider. It is wrapped in its own chain, which turns the lookup error outside EC2 into a log line and a
    /// "no credentials" result.
    instance: ProvideCredentialChain<aws::Credential>,
    /// Whether `configured` has ever had credentials. If so, the instance role is never used.
    is_configured: AtomicBool,
}

/// Reads the files and runs the `credential_process` programs that the worker's AWS profile refers to.
#[derive(Debug)]
struct LocalSystem;

/// Returns the context in which providers see the variables of `environment` and the worker's files, and send requests
/// with `transport`.
pub fn context(environment: Context, transport: impl HttpSend) -> Context {
    environment
        .with_crypto(RustCryptoProvider)
        .with_file_read(LocalSystem)
        .with_command_execute(LocalSystem)
        .with_http_send(transport)
}

impl Default for DefaultChain {
    fn default() -> Self {
        let others = aws::DefaultCredentialProvider::builder()
            .no_env()
            .no_web_identity()
            .no_imds();
        Self {
            configured: others
                .build()
                .push_front(aws::AssumeRoleWithWebIdentityCredentialProvider::new())
                .push_front(aws::EnvCredentialProvider::new()),
            instance: ProvideCredentialChain::new().push(InstanceRole),
            is_configured: AtomicBool::new(false),
        }
    }
}

impl ProvideCredential for DefaultChain {
    type Credential = aws::Credential;

    async fn provide_credential(&self, context: &Context) -> reqsign_core::Result<Option<aws::Credential>> {
        let watch = OutageWatch::new(context);
        let watched = context.clone().with_http_send(watch.clone());
        let found = self.configured.provide_credential(&watched).await?;
        if let Some(failure) = watch.failure() {
            return Err(Error::unexpected(format!(
                "the credentials service is unavailable: {failure}"
            )));
        }

        if found.is_some() {
            self.is_configured.store(true, Ordering::Relaxed);
        }
        if self.is_configured.load(Ordering::Relaxed) {
            return Ok(found);
        }
        self.instance.provide_credential(context).await
    }
}

impl FileRead for LocalSystem {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        tokio::fs::read(path)
            .await
            .map_err(|cause| Error::unexpected(format!("could not read `{path}`")).with_source(cause))
    }
}

impl CommandExecute for LocalSystem {
    async fn command_execute(
        &self,
        program: &str,
        arguments: &[&str],
    ) -> reqsign_core::Result<CommandOutput> {
        let output = tokio::process::Command::new(program)
            .args(arguments)
            .kill_on_drop(true)
            .output()
            .await;
        let output = output
            .map_err(|cause| Error::unexpected(format!("could not run `{program}`")).with_source(cause))?;
        Ok(CommandOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: output.stdout,
            stderr: output.stderr,
        })
    }
}
