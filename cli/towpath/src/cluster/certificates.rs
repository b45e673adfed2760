//! The certificates in a cluster's folder. One that still fits is kept. `issued/` has a copy of each, without its key,
//! because a replaced certificate stays valid, and revoking it needs its file.

use std::fs;
use std::path::{Path, PathBuf};

use towpath_transport::{
    Authority, CertificateRequest, ClientAuth, PemFile, PemFiles, PrivateKey, Subject, random_bytes,
    unix_seconds,
};

use super::InitError;
use super::address::Host;
use super::folder::{ADMIN_CERTIFICATE, Folder, create_private_folder};
use super::inventory::Machine;
use crate::certs::{self, CA, CA_KEY, CRL, PUBLIC, SECRET};

const DAY_SECONDS: u64 = 86_400;
const VALID_DAYS: u64 = 365;
/// A certificate is renewed when a third of its lifetime is left.
pub(super) const RENEWAL_DAYS: u64 = VALID_DAYS / 3;
const NODE_CERTIFICATE: &str = "node.pem";
const WORKER_CERTIFICATE: &str = "worker.pem";
const ISSUED: &str = "issued";

#[derive(Debug)]
pub(super) struct Certificates<'a> {
    folder: &'a Folder<'a>,
    authority: Authority,
    renews_all: bool,
    /// The earliest expiry of the certificates that were kept or issued, in seconds since the Unix epoch.
    earliest_expiry: u64,
}

impl<'a> Certificates<'a> {
    /// Opens the folder's authority. Creates one only for a new cluster.
    pub(super) fn open(folder: &'a Folder<'a>, renews_all: bool) -> Result<Self, InitError> {
        let mut files = [CA_KEY, CA, CRL].into_iter().map(|name| folder.file(name));
        if folder.has_cluster()
            && let Some(missing) = files.find(|file| !file.exists())
        {
            return Err(InitError::MissingAuthority(missing));
        }

        Ok(Self {
            folder,
            authority: certs::open_or_create(folder.path(), |_| {})?,
            renews_all,
            earliest_expiry: u64::MAX,
        })
    }

    pub(super) fn fewest_days_left(&self) -> u64 {
        days_until(self.earliest_expiry)
    }

    /// Issues the certificates that a machine needs, and returns their file names.
    pub(super) fn issue_for(
        &mut self,
        machine: &Machine,
        aliases: &[Host],
    ) -> Result<Vec<&'static str>, InitError> {
        let host = &machine.host;
        let mut wanted = Vec::new();
        if let Some(id) = machine.node {
            let hosts = [host].into_iter().chain(aliases).map(Host::to_string).collect();
            wanted.push((NODE_CERTIFICATE, request(Subject::Node(id.to_string()), hosts)));
        }
        if machine.is_worker {
            // No hosts: a worker is only a client, and kcctl would take a certificate with a node's host for that node.
            wanted.push((
                WORKER_CERTIFICATE,
                request(Subject::Worker(host.to_string()), Vec::new()),
            ));
        }

        let mut issued = Vec::new();
        for (name, request) in wanted {
            let file = self.folder.of(host).join(name);
            if self.keep_or_issue(&file, &request, &self.copies_of(host))? {
                issued.push(name);
            }
        }
        Ok(issued)
    }

    pub(super) fn issue_for_admin(&mut self) -> Result<(), InitError> {
        let file = self.folder.file(ADMIN_CERTIFICATE);
        let request = request(Subject::User("admin".to_owned()), Vec::new());
        self.keep_or_issue(&file, &request, &self.folder.file(ISSUED))?;
        Ok(())
    }

    /// Revokes all certificates that were issued for a machine.
    pub(super) fn revoke(&self, machine: &Machine) -> Result<(), InitError> {
        let copies = self.copies_of(&machine.host);
        let unreadable = |source| InitError::Read(copies.clone(), source);
        let list = self.folder.file(CRL);
        for entry in fs::read_dir(&copies).map_err(unreadable)? {
            let certificate = entry.map_err(unreadable)?.path();
            let longer_list = self.authority.revoke(&pem(&list), &pem(&certificate))?;
            certs::write(&list, &longer_list, PUBLIC)?;
        }
        Ok(())
    }

    fn copies_of(&self, host: &Host) -> PathBuf {
        self.folder.file(ISSUED).join(host.to_string())
    }

    /// Returns whether it has issued a certificate.
    fn keep_or_issue(
        &mut self,
        file: &Path,
        request: &CertificateRequest,
        copies: &Path,
    ) -> Result<bool, InitError> {
        let kept = self.expiry_if_kept(file, request)?;
        if kept.is_none() {
            self.issue(file, request, copies)?;
        }

        self.earliest_expiry = self.earliest_expiry.min(kept.unwrap_or(request.expires));
        Ok(kept.is_none())
    }

    /// Returns `None` if `file` is missing, revoked or due for renewal, or does not meet the request.
    fn expiry_if_kept(&self, file: &Path, request: &CertificateRequest) -> Result<Option<u64>, InitError> {
        if self.renews_all || !file.exists() {
            return Ok(None);
        }

        let files = PemFiles {
            certificate: Some(pem(file)),
            key: None,
            authorities: Some(pem(&self.folder.file(CA))),
            revocations: Some(pem(&self.folder.file(CRL))),
        };
        let tls = files.load(ClientAuth::Required)?;
        let hosts = pem(file).read_hosts()?;

        let fits = tls.verify_own_certificate().is_ok()
            && tls.subject().as_ref() == Some(&request.subject)
            && request.hosts.iter().all(|host| hosts.contains(host));
        Ok(tls
            .expires()
            .filter(|expires| fits && days_until(*expires) > RENEWAL_DAYS))
    }

    fn issue(&self, file: &Path, request: &CertificateRequest, copies: &Path) -> Result<(), InitError> {
        let key = PrivateKey::generate()?;
        let certificate = self.authority.certify(request, key.public_key())?;

        let copy = format!("{}-{}.pem", unix_seconds(), hex::encode(random_bytes::<4>()));
        create_private_folder(copies)?;
        certs::write(&copies.join(copy), &certificate, PUBLIC)?;

        certs::write(file, &(certificate + &key.to_pem()), SECRET)?;
        Ok(())
    }
}

fn request(subject: Subject, hosts: Vec<String>) -> CertificateRequest {
    CertificateRequest {
        subject,
        hosts,
        expires: unix_seconds() + VALID_DAYS * DAY_SECONDS,
    }
}

fn days_until(time: u64) -> u64 {
    time.saturating_sub(unix_seconds()).div_ceil(DAY_SECONDS)
}

fn pem(path: &Path) -> PemFile {
    PemFile::new("cluster init", path)
}
