# Build options of librdkafka that `rdkafka-sys` has no feature for. `.cargo/config.toml` passes this file to native builds.
# After a change, run `cargo clean -p rdkafka-sys`.

# This file takes the place of the user's toolchain file.
if(NOT "$ENV{CMAKE_TOOLCHAIN_FILE}" STREQUAL "")
    include("$ENV{CMAKE_TOOLCHAIN_FILE}")
endif()

# Histograms take over 20 kB per topic and client, and provide only percentiles, which no metric uses.
set(WITH_HDRHISTOGRAM OFF CACHE BOOL "")
