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
  ignore_only:
    # Code generated from this file must keep the names of the messages that moved to the public files.
    IMPORT_NO_PUBLIC:
      - towpath/v1/sessions.proto
breaking:
  # PACKAGE allows a message to move between files, but not to change its name, fields or wire format.
  use:
    - PACKAGE
  except:
    # The released files have no language options. The test of docs/develop/grpc.md depends on today's values.
    - FILE_SAME_GO_PACKAGE
    - FILE_SAME_JAVA_MULTIPLE_FILES
    - FILE_SAME_JAVA_OUTER_CLASSNAME
    - FILE_SAME_JAVA_PACKAGE
