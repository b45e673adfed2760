//! Makes a JVM use UTF-8 for text and file names. Without a locale, Java 17 uses ASCII for both, and later releases
//! still use ASCII for file names.

use std::ffi::OsString;

const UTF_8: &str = "-Dfile.encoding=UTF-8";

/// What to add to a JVM's command line and environment.
pub(crate) struct CharsetDefaults {
    pub(crate) option: Option<&'static str>,
    pub(crate) variables: Vec<(&'static str, OsString)>,
}

impl CharsetDefaults {
    pub(crate) fn from_environment(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let first_set = |names: &[&'static str]| {
            let mut set = names.iter().filter_map(|name| Some((*name, variable(name)?)));
            set.find(|(_, value)| !value.is_empty())
        };

        let mut option = Some(UTF_8);
        let mut variables = Vec::new();
        // Put the UTF-8 default before the user's options, because the last value wins. The JVM reads these variables
        // in this order, and then its command line.
        if let Some((name, own)) = first_set(&["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"]) {
            let mut options = OsString::from(format!("{UTF_8} "));
            options.push(own);
            variables.push((name, options));
            option = None;
        }

        // Set a UTF-8 locale, because only the locale selects the charset of file names. `LC_ALL` overrides `LC_CTYPE`,
        // and is left as it is.
        if first_set(&["LC_CTYPE", "LANG"]).is_none_or(|(_, locale)| locale == "C" || locale == "POSIX") {
            variables.push(("LC_CTYPE", "C.UTF-8".into()));
        }
        Self { option, variables }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charset_defaults_yield_to_the_users_options_and_locale() {
        for (environment, expected) in [
            ("", "-Dfile.encoding=UTF-8;LC_CTYPE=C.UTF-8"),
            ("LC_CTYPE= LANG=POSIX", "-Dfile.encoding=UTF-8;LC_CTYPE=C.UTF-8"),
            ("LANG=de_DE JAVA_TOOL_OPTIONS=", "-Dfile.encoding=UTF-8"),
            (
                "LANG=de_DE JDK_JAVA_OPTIONS=@file",
                "JDK_JAVA_OPTIONS=-Dfile.encoding=UTF-8 @file",
            ),
            (
                "LANG=de_DE JDK_JAVA_OPTIONS=-ea JAVA_TOOL_OPTIONS=-Dfile.encoding=GBK",
                "JAVA_TOOL_OPTIONS=-Dfile.encoding=UTF-8 -Dfile.encoding=GBK",
            ),
        ] {
            let defaults = CharsetDefaults::from_environment(|name| {
                let mut pairs = environment.split(' ');
                pairs.find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.into()))
            });
            let mut added = Vec::from_iter(defaults.option.map(str::to_owned));
            for (name, value) in defaults.variables {
                added.push(format!("{name}={}", value.display()));
            }
            assert_eq!(added.join(";"), expected, "{environment}");
        }
    }
}
