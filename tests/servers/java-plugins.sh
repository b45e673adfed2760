# shellcheck shell=bash
# Java connectors for `plugin.path`, and the program that runs them for a worker. No server: nothing is started, and the
# tool prints where they are. It downloads a connector on first use; java-connectors.sh downloads them all.

about="Java connectors and what runs them; fetched, not started"

java_host_source="$files/../../data-plane/java-host"
mapfile -t java_host_files < <(find "$java_host_source" -type f | sort)
java_host=$(cache_folder java-host "${java_host_files[@]}")
java_connectors=$(cache_folder java-connectors "$files/java-plugins/pom.xml")
published_connectors=(file mirror debezium-postgres debezium-mysql debezium-mariadb debezium-jdbc debezium-scripting mongodb iceberg)
scripting_repository="$TOWPATH_CACHE/debezium-scripting-3.5.0.Final"
own_plugins=$(cache_folder java-own-plugins "$files"/java-plugins/*.java)
avro_source="$files/../benchmarks/java"
mapfile -t avro_files < <(find "$avro_source" -type f | sort)
avro_plugin=$(cache_folder java-avro "${avro_files[@]}")/avro

fetch() { fetch_connectors file; }

fetch_connectors() { # NAME...
    local name
    need_maven
    JAVA_HOME=$(need_jdk 25)
    export JAVA_HOME
    for name in "$@"; do build_once "$java_connectors/$name" download_connector "$name"; done
}

build_java_host() { PATH="$JAVA_HOME/bin:$PATH" "$java_host_source/build" "$@"; } # FOLDER MAVEN_ARG...

# Each connector is a profile of the pom.
download_connector() { # FOLDER NAME
    cp "$files/java-plugins/pom.xml" "$java_connectors/$2.xml" &&
        maven -f "$java_connectors/$2.xml" -P "$2" dependency:copy-dependencies -DincludeScope=runtime "-DoutputDirectory=$1" &&
        if [[ $2 == debezium-scripting ]]; then cp "$(repository)"/io/debezium/"$2"/*/*.jar "$1"; fi
}

# Prints a Maven repository whose only release of Debezium's scripted transforms is copied from Maven Central.
repository() {
    need_command curl curl ca-certificates
    build_once "$scripting_repository" download_scripting
    echo "$scripting_repository"
}

download_scripting() { # FOLDER
    local file version=${scripting_repository##*-} artifact=io/debezium/debezium-scripting
    for file in "$artifact/$version/debezium-scripting-$version".jar{,.sha1}; do
        curl --fail --silent --show-error --location --create-dirs --output "$1/$file" \
            "https://repo.maven.apache.org/maven2/$file" || return
    done
    echo "<metadata><version>$version</version></metadata>" >"$1/$artifact/maven-metadata.xml"
}

# Some of our own, for what the others do not do.
build_own_plugins() { # FOLDER
    mkdir "$1/picky" &&
        "$JAVA_HOME/bin/javac" -cp "$java_host/lib/*" -d "$1/classes" "$files"/java-plugins/*.java &&
        "$JAVA_HOME/bin/jar" --create --file "$1/picky/picky.jar" -C "$1/classes" . &&
        rm -r "$1/classes"
}

# Apicurio's Avro converter, with the benchmarks' resolver for Confluent's API. The manifest spares a worker the scan.
build_avro_plugin() { # FOLDER
    maven -f "$avro_source/pom.xml" dependency:copy "-DoutputDirectory=$1" &&
        find "$avro_source" -name '*.java' -exec "$JAVA_HOME/bin/javac" -nowarn --release 17 \
            -cp "$java_host/lib/*:$1/*" -d "$1/classes" {} + &&
        mkdir -p "$1/classes/META-INF/services" &&
        echo io.apicurio.registry.utils.converter.AvroConverter \
            >"$1/classes/META-INF/services/org.apache.kafka.connect.storage.Converter" &&
        "$JAVA_HOME/bin/jar" --create --file "$1/resolver.jar" -C "$1/classes" . &&
        rm -r "$1/classes"
}

# Prints a folder for `plugin.path` with only these plugins, so that a worker scans no more than its test needs.
plugin_path() { # NAME...
    local name folder chosen=()
    (($# > 0)) || set -- file debezium-postgres picky
    for name in "$@"; do
        if [[ " ${published_connectors[*]} " == *" $name "* ]]; then fetch_connectors "$name"; fi
        folder=$java_connectors/$name
        if [[ $name == avro ]]; then
            build_once "$avro_plugin" build_avro_plugin
            folder=$avro_plugin
        fi
        [[ -d $folder ]] || folder=$own_plugins/$name
        [[ -d $folder ]] || die "there is no plugin \"$name\" in $java_connectors or $own_plugins"
        chosen+=("$folder")
    done
    folder=$(cache_folder java-plugin-path <(echo "${chosen[@]}"))
    build_once "$folder" link_chosen
    echo "$folder"
}

# Compiles the host and the tests' plugins, with javac's warnings as errors.
lint() { # SCRATCH_FOLDER
    local plugins=$files/../e2e/java
    local javac=("$JAVA_HOME/bin/javac" '-Xlint:all,-path,-processing' -Werror -encoding UTF-8 -cp "$java_host/lib/*")

    build_java_host "$1/host" -Plint
    "${javac[@]}" -d "$1/classes" "$files"/java-plugins/*.java
    "${javac[@]}" -d "$1/new" "$plugins"/*.java "$plugins"/new/*.java
    "${javac[@]}" -d "$1/old" "$plugins"/old/*.java
}

link_chosen() { cp -al "${chosen[@]}" "$1"; } # FOLDER

tool() { # host | plugins [NAME...] | java | maven | repository | lint SCRATCH_FOLDER
    fetch
    # Not part of `fetch`: an error in our own code must fail the tests instead of skipping them.
    build_once "$java_host" build_java_host
    build_once "$own_plugins" build_own_plugins
    case ${1:-} in
        host) echo "$java_host" ;;
        plugins) plugin_path "${@:2}" ;;
        java) echo "$JAVA_HOME" ;;
        maven) dirname "$(command -v mvn)" ;;
        repository) repository ;;
        lint) lint "$2" ;;
        *) die "say which folder: host, plugins, java, maven or repository" ;;
    esac
}
