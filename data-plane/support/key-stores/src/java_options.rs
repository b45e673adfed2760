//! The Java system properties in `KAFKA_OPTS` that name a JAAS file, a trust store or a key store.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

/// The `-Dname=value` options of a Java command line. Values may be passwords, so `Debug` shows only the names.
pub struct JavaOptions(BTreeMap<String, String>);

impl JavaOptions {
    /// Splits at whitespace and does not interpret quotes, as Kafka's start scripts do. The last value of a name wins.
    pub fn parse(options: &str) -> Self {
        let properties = options
            .split_whitespace()
            .filter_map(|option| option.strip_prefix("-D")?.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self(properties.collect())
    }

    /// Returns the options in this process's `KAFKA_OPTS`.
    pub fn from_env() -> &'static Self {
        static OPTIONS: OnceLock<JavaOptions> = OnceLock::new();
        OPTIONS.get_or_init(|| {
            let options = std::env::var_os("KAFKA_OPTS").unwrap_or_default();
            Self::parse(&options.to_string_lossy())
        })
    }

    /// Returns a property unless it is empty.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Whether the comma-separated list in a property contains `value`. Without the property, every value is allowed.
    pub fn allows(&self, name: &str, value: &str) -> bool {
        let list = self.0.get(name);
        list.is_none_or(|list| list.split(',').any(|allowed| allowed == value))
    }

    /// Returns the path of the JAAS file. Java also accepts `==` before it, and a `file:` URL.
    pub fn jaas_file(&self) -> Option<&str> {
        let path = self.property("java.security.auth.login.config")?;
        let path = path.strip_prefix('=').unwrap_or(path);
        Some(path.strip_prefix("file:").unwrap_or(path))
    }

    /// Returns the body of the entry `name` in the text of a JAAS file, for [`crate::Login::parse`]. Comments are
    /// removed, and `${property}` is replaced for the properties among these options.
    pub fn jaas_entry(&self, file: &str, name: &str) -> Option<String> {
        let mut entry = find_entry(file, name)?;
        for (property, value) in &self.0 {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            entry = entry.replace(&format!("${{{property}}}"), &escaped);
        }
        Some(entry)
    }

    /// Returns the JVM's default for `ssl.truststore.location`, `ssl.keystore.location` or their passwords. As in Java,
    /// a trust store that does not exist is ignored.
    pub fn ssl_setting(&self, key: &str) -> Option<&str> {
        match key {
            "ssl.truststore.location" => self
                .property("javax.net.ssl.trustStore")
                .filter(|path| Path::new(path).exists()),
            "ssl.truststore.password" => self.property("javax.net.ssl.trustStorePassword"),
            "ssl.keystore.location" => self
                .property("javax.net.ssl.keyStore")
                .filter(|path| *path != "NONE"),
            "ssl.keystore.password" => self.property("javax.net.ssl.keyStorePassword"),
            _ => None,
        }
    }
}

impl fmt::Debug for JavaOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn find_entry(file: &str, name: &str) -> Option<String> {
    let mut chars = file.chars().peekable();
    // The text since the last brace, without comments.
    let mut text = String::new();
    let mut is_wanted = false;

    while let Some(c) = chars.next() {
        match c {
            '"' | '\'' => {
                text.push(c);
                loop {
                    let quoted = chars.next()?;
                    text.push(quoted);
                    if quoted == '\\' {
                        text.push(chars.next()?);
                    } else if quoted == c {
                        break;
                    }
                }
            }
            '/' if chars.next_if_eq(&'/').is_some() => while chars.next_if(|c| *c != '\n').is_some() {},
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.next()? != '*' || chars.next_if_eq(&'/').is_none() {}
                text.push(' ');
            }
            '{' => {
                is_wanted = text.trim_matches(|c: char| c.is_whitespace() || c == ';' || c == '"') == name;
                text.clear();
            }
            '}' if is_wanted => return Some(text),
            '}' => text.clear(),
            c => text.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Login;

    #[test]
    fn jaas_entry_is_found_among_comments_and_other_entries() {
        let file = r#"
            // KafkaClient { Commented required; };
            NotKafkaClient { Other required password="}; KafkaClient {"; };
            /** it's KafkaClient { }; **/
            KafkaClient { // the worker's login
              a.PlainLoginModule required username="${user}" /* } */ password="x\"}//y";
            };"#;
        let options = JavaOptions::parse(r#"-Xmx1g -Duser=bob -Duser=a"\n"#);
        let login = Login::parse(&options.jaas_entry(file, "KafkaClient").unwrap()).unwrap();
        assert_eq!(login.module_name(), "PlainLoginModule");
        assert_eq!(login.option("username"), Some(r#"a"\n"#));
        assert_eq!(login.option("password"), Some("x\"}//y"));
        assert_eq!(options.jaas_entry(file, "Client"), None);
    }

    #[test]
    fn jaas_file_path_is_parsed_from_every_java_option_syntax() {
        for form in ["=/etc/jaas", "==/etc/jaas", "=file:/etc/jaas"] {
            let options = JavaOptions::parse(&format!("-Djava.security.auth.login.config{form}"));
            assert_eq!(options.jaas_file(), Some("/etc/jaas"));
        }
    }
}
