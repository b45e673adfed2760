# shellcheck shell=bash
# Checkstyle, for tests/check. No server: nothing is started.

about="Checkstyle; fetched, not started"

checkstyle_home=$(cache_folder checkstyle "$files/checkstyle/pom.xml")

fetch() {
    need_maven
    JAVA_HOME=$(need_jdk 25)
    export JAVA_HOME
    build_once "$checkstyle_home" checkstyle_jars
}

checkstyle_jars() { maven_jars "$files/checkstyle/pom.xml" "$1"; } # FOLDER

tool() { # CHECKSTYLE_ARG...
    fetch
    exec "$JAVA_HOME/bin/java" -XX:TieredStopAtLevel=1 -cp "$checkstyle_home/lib/*" com.puppycrawl.tools.checkstyle.Main "$@"
}
