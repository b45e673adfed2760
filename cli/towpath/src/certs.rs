//! `towpath certs`: a certificate authority (CA) stored in a directory. Each certificate is one PEM file that includes
//! its key.

mod kubernetes;

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand, value_parser};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use towpath_transport::{
    Authority, AuthorityError, CertificateRequest, ClientAuth, JoinToken, PemFile, PemFiles, PrivateKey,
    Subject, unix_seconds,
};
use towpath_types::SettingError;

use crate::printer::Printer;

pub(crate) const CA: &str = "ca.pem";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const CRL: &str = "crl.pem";
const STARTER_SET: [&str; 5] = ["node:1", "node:2", "node:3", "worker:w1", "user:admin"];
const LOCAL_HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];
pub(crate) const PUBLIC: u32 = 0o644;
pub(crate) const SECRET: u32 = 0o600;
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct CertsArgs {
    /// The directory of the certificate authority; created on first use
    #[arg(long, default_value = "certs", global = true)]
    dir: PathBuf,
    /// The subjects to issue certificates for: node:NAME, worker:ID (* is a wildcard) or user:NAME
    #[arg(value_parser = subject, default_values = STARTER_SET)]
    names: Vec<Subject>,
    /// Replace existing certificates. The old ones stay valid unless you revoke them first
    #[arg(long)]
    renew: bool,
    #[command(flatten)]
    validity: Validity,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Args)]
struct Validity {
    /// Comma-separated host names and addresses of the nodes and workers [default: localhost,127.0.0.1; with --renew,
    /// those of the old certificate]
    #[arg(long, value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    /// How long a certificate is valid
    #[arg(long, default_value_t = 365, value_parser = value_parser!(u64).range(1..=3650))]
    days: u64,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Adds certificates to the revocation list, crl.pem
    Revoke {
        /// The certificates' files
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Prints a join token, which can be exchanged once for a certificate. Takes `--hosts` and `--days` too
    Token {
        /// The subject of the certificate: node:NAME, worker:ID or user:NAME
        #[arg(value_parser = subject)]
        name: Subject,
        /// How long the token can be used
        #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=10_080))]
        minutes: u64,
        #[command(flatten)]
        validity: Validity,
    },
    /// Generates a key on this machine and exchanges a join token for its certificate. Needs only ca.pem in the
    /// directory
    Join(JoinArgs),
    /// Fills the Secrets of a Helm release with certificates and an admin token, and keeps renewing the certificates.
    /// The chart runs this command
    Kubernetes(kubernetes::KubernetesArgs),
}

#[derive(Debug, Args)]
struct JoinArgs {
    /// The REST API of a node: https://HOST:PORT
    url: String,
    /// The join token printed by `towpath certs token`
    #[arg(long, env = "TOWPATH_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// The file for the certificate and key
    #[arg(long)]
    out: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CertsError {
    #[error("`{}` cannot be written", .0.display())]
    Write(PathBuf, #[source] io::Error),
    #[error("`{}` already exists: choose another name, or replace it with `--renew`", .0.display())]
    Exists(PathBuf),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    File(#[from] SettingError),
    #[error("no certificate could be fetched; the URL must be a node's https address")]
    Request(#[from] reqwest::Error),
    #[error("the cluster issued no certificate: {0}")]
    Refused(String),
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::KubernetesError),
}

pub(crate) async fn run(args: CertsArgs, printer: &mut Printer) -> Result<(), CertsError> {
    let dir = &args.dir;
    match &args.command {
        None => issue(&args, printer)?,
        Some(Command::Revoke { files }) => {
            let authority = open(dir)?;
            for file in files {
                let list = authority.revoke(&in_folder(dir, CRL), &PemFile::new("revoke", file))?;
                write(&dir.join(CRL), &list, PUBLIC)?;
            }
            printer.line(&format!(
                "revoked; copy {} to every node and worker",
                dir.join(CRL).display()
            ));
        }
        Some(Command::Token {
            name,
            minutes,
            validity,
        }) => {
            let token = JoinToken::new(validity.request(name), unix_seconds() + minutes * 60);
            printer.line(&token.sign(&open(dir)?));
        }
        Some(Command::Join(args)) => {
            join(dir, args).await?;
            printer.line(&args.out.display().to_string());
        }
        Some(Command::Kubernetes(args)) => kubernetes::run(args).await?,
    }
    Ok(())
}

impl Validity {
    fn request(&self, subject: &Subject) -> CertificateRequest {
        let hosts = match self.hosts.as_slice() {
            [] => LOCAL_HOSTS.map(str::to_owned).into(),
            hosts => hosts.into(),
        };
        CertificateRequest {
            subject: subject.clone(),
            hosts,
            expires: unix_seconds() + self.days * 86_400,
        }
    }
}

fn issue(args: &CertsArgs, printer: &mut Printer) -> Result<(), CertsError> {
    let dir = &args.dir;
    let file_of = |name: &Subject| {
        let name = name.to_string().replace('*', "any");
        dir.join(name.replace(|c: char| !c.is_alphanumeric() && !"._@".contains(c), "-") + ".pem")
    };

    let authority = open_or_create(dir, |file| printer.line(&file.display().to_string()))?;
    for name in &args.names {
        let file = file_of(name);
        let mut request = args.validity.request(name);
        if file.exists() {
            if !args.renew {
                return Err(CertsError::Exists(file));
            }
            if args.validity.hosts.is_empty() {
                request.hosts = PemFile::new("--renew", &file).read_hosts()?;
            }
        }

        write(&file, &authority.issue(&request)?, SECRET)?;
        printer.line(&file.display().to_string());
    }
    Ok(())
}

async fn join(dir: &Path, args: &JoinArgs) -> Result<(), CertsError> {
    // The token is single-use, so first check that the output file can be written.
    temp_file_next_to(&args.out).map_err(|source| CertsError::Write(args.out.clone(), source))?;
    let tls = PemFiles {
        authorities: Some(in_folder(dir, CA)),
        ..PemFiles::default()
    }
    .load(ClientAuth::None)?;
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls.client_config())
        .https_only(true)
        .no_proxy()
        .timeout(JOIN_TIMEOUT)
        .build()?;
    let key = PrivateKey::generate()?;
    let body = json!({"token": args.token.trim(), "public_key": STANDARD.encode(key.public_key())});
    let url = format!("{}/admin/certificates", args.url.trim_end_matches('/'));
    let answer: Value = client.post(url).json(&body).send().await?.json().await?;
    let refused = || CertsError::Refused(answer["message"].as_str().unwrap_or_default().to_owned());
    let certificate = answer["certificate"].as_str().ok_or_else(refused)?;
    write(&args.out, &format!("{certificate}{}", key.to_pem()), SECRET)
}

/// Opens the authority in `dir`. If there is none, creates it, and passes each new file to `created`.
pub(crate) fn open_or_create(dir: &Path, mut created: impl FnMut(&Path)) -> Result<Authority, CertsError> {
    if !dir.join(CA).exists() && !dir.join(CA_KEY).exists() {
        std::fs::create_dir_all(dir).map_err(|source| CertsError::Write(dir.to_owned(), source))?;
        let authority = Authority::generate()?;
        for (name, text, mode) in [
            (CA_KEY, authority.key_pem(), SECRET),
            (CA, authority.certificate_pem(), PUBLIC),
            (CRL, authority.empty_revocation_list()?, PUBLIC),
        ] {
            write(&dir.join(name), &text, mode)?;
            created(&dir.join(name));
        }
    }

    Ok(open(dir)?)
}

fn open(dir: &Path) -> Result<Authority, SettingError> {
    Authority::open(&in_folder(dir, CA), &in_folder(dir, CA_KEY))
}

fn in_folder(dir: &Path, name: &str) -> PemFile {
    PemFile::new("--dir", dir.join(name))
}

/// Writes a file atomically, because running processes reload these files.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let replace = || -> io::Result<()> {
        let mut file = temp_file_next_to(path)?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    replace().map_err(|source| CertsError::Write(path.to_owned(), source))
}

fn temp_file_next_to(path: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::new_in(path.parent().unwrap_or(path))
}

fn subject(text: &str) -> Result<Subject, &'static str> {
    match text.split_once(':') {
        Some(("node" | "worker" | "user", name)) if !name.is_empty() => Ok(Subject::from_name(text)),
        _ => Err("write node:NAME, worker:ID or user:NAME; a subcommand must come before any option"),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_name = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.*".contains(c));
    let is_host = is_name || text.parse::<std::net::IpAddr>().is_ok();
    is_host
        .then(|| text.to_owned())
        .ok_or("write a host name or an IP address, without a port")
}
