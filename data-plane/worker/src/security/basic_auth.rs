//! Handles `rest.extension.classes` by finding the password file of Kafka Connect's basic auth extension. Other
//! extensions are rejected instead of ignored, because they may implement access control.

use std::path::Path;

use towpath_config_files::text;
use towpath_connect::ConfigMap;
use towpath_key_stores::{JavaOptions, Login};
use towpath_transport::PasswordFile;
use towpath_types::SettingError;

const EXTENSIONS: &str = "rest.extension.classes";
const PASSWORD_FILE: &str = "rest.extension.basic.auth.file";
const CLASS: &str = "org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";

/// Returns the password file of the basic auth extension, if that is enabled. `java_options` is `KAFKA_OPTS`.
pub(super) fn passwords(file: &ConfigMap, java_options: &str) -> Result<Option<PasswordFile>, SettingError> {
    let listed = file.get(EXTENSIONS).unwrap_or_default().split(',');
    let classes: Vec<&str> = listed.map(str::trim).filter(|class| !class.is_empty()).collect();
    if let Some(other) = classes
        .iter()
        .find(|class| ![CLASS, "BasicAuthSecurityRestExtension"].contains(class))
    {
        return Err(SettingError::new(
            EXTENSIONS,
            format!(
                "names `{other}`, but only the basic-auth extension is supported: remove it, and use the control plane's `--access-file`"
            ),
        ));
    }

    if let Some(path) = file.get(PASSWORD_FILE) {
        return PasswordFile::open(PASSWORD_FILE, Path::new(path.trim())).map(Some);
    }
    if classes.is_empty() {
        return Ok(None);
    }

    let java_options = JavaOptions::parse(java_options);
    let jaas = java_options.jaas_file().ok_or_else(|| {
        SettingError::new(
            EXTENSIONS,
            format!("needs a password file: set `{PASSWORD_FILE}`, or `{JAAS_OPTION}FILE` in `KAFKA_OPTS`"),
        )
    })?;

    let error = |problem: &str| {
        SettingError::new(
            "KAFKA_OPTS",
            format!("names the JAAS file `{jaas}`, which {problem}"),
        )
    };
    let entries = text::read(Path::new(jaas)).map_err(|cause| error(&format!("cannot be read: {cause}")))?;
    let path = password_file_in(java_options.jaas_entry(&entries, "KafkaConnect")).map_err(error)?;
    PasswordFile::open("KAFKA_OPTS", Path::new(&path)).map(Some)
}

fn password_file_in(entry: Option<String>) -> Result<String, &'static str> {
    let login = Login::parse(&entry.ok_or("must have an entry `KafkaConnect`")?)?;
    let path = login
        .option("file")
        .filter(|_| login.module_name() == "PropertyFileLoginModule");
    path.map(str::to_owned)
        .ok_or("must use `PropertyFileLoginModule` with `file`: other login modules are not supported")
}
