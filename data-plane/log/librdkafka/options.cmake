# Build options of librdkafka that `rdkafka-sys` has no feature for. `.cargo/config.toml` passes this file to native builds.
# After a change, run `cargo clean -p rdkafka-sys`.

# This file takes the place of the user's toolchain file.
if(NOT "$ENV{CMAKE_TOOLCHAIN_FILE}" STREQUAL "")
    include("$ENV{CMAKE_TOOLCHAIN_FILE}")
endif()

# Histograms take over 20 kB per topic and client, and provide only percentiles, which no metric uses.
set(WITH_HDRHISTOGRAM OFF CACHE BOOL "")

# Debug information follows Cargo's profile. CMake would add it to every unoptimized build, which slows each link.
if("$ENV{DEBUG}" STREQUAL "false")
    set(CMAKE_C_FLAGS_DEBUG "" CACHE STRING "")
    set(CMAKE_CXX_FLAGS_DEBUG "" CACHE STRING "")
endif()

if("$ENV{OPT_LEVEL}" STREQUAL "0" AND CMAKE_VERSION VERSION_GREATER_EQUAL 3.19)
    set(CMAKE_PROJECT_RdKafka_INCLUDE "${CMAKE_CURRENT_LIST_DIR}/headers-once.cmake")
endif()
