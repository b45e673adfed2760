# Compiles librdkafka's headers once, because they take about half of an unoptimized build. `options.cmake` includes this.

function(compile_headers_once)
    target_precompile_headers(rdkafka PRIVATE "${PROJECT_SOURCE_DIR}/src/rdkafka_int.h")

    # The other files are bundled libraries and utilities, some of which conflict with that header.
    get_target_property(other_files rdkafka SOURCES)
    list(FILTER other_files EXCLUDE REGEX "^rdkafka")
    list(TRANSFORM other_files PREPEND "${PROJECT_SOURCE_DIR}/src/")
    set_source_files_properties(${other_files} TARGET_DIRECTORY rdkafka PROPERTIES SKIP_PRECOMPILE_HEADERS ON)

    # Towpath does not link the C++ library, but no option omits it.
    set_target_properties(rdkafka++ PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
endfunction()

# The targets exist only at the end of the project's file.
cmake_language(DEFER CALL compile_headers_once)
