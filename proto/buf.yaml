# The rules of `buf lint` and `buf breaking`, which tests/check runs.
version: v2
lint:
  use:
    - STANDARD
  except:
    # Released services are named `Connectors`, `Workers` and so on, and the name is part of every request's path.
    # Newer services follow the same convention.
    - SERVICE_SUFFIX
    # Released methods take messages such as `CreateConnectorRequest` and return shared ones such as `Connector`.
    # Clients' code uses these names. Newer methods follow the same convention.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
breaking:
  # PACKAGE allows a message to move between files, but not to change its name, fields or wire format.
  use:
    - PACKAGE
    - ENUM_VALUE_NO_DELETE_UNLESS_NUMBER_RESERVED
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  # Only nodes and workers of two consecutive releases use the internal files. These files may therefore lose what the
  # previous release does not need, if they reserve its number.
  ignore_only:
    FIELD_NO_DELETE: &internal
      - towpath/v1/copy_checks.proto
      - towpath/v1/copy_reports.proto
      - towpath/v1/gaps.proto
      - towpath/v1/limits.proto
      - towpath/v1/pipeline_checks.proto
      - towpath/v1/raft.proto
      - towpath/v1/run_checks.proto
      - towpath/v1/sessions.proto
    ENUM_VALUE_NO_DELETE: *internal
    ONEOF_NO_DELETE: *internal
    PACKAGE_ENUM_NO_DELETE: *internal
    PACKAGE_MESSAGE_NO_DELETE: *internal
