version: v2
modules:
  # The published module. buf generates code for every module under its input directory, so the other two are outside proto.
  - path: proto
    includes:
      - proto/consent
  - path: internal/proto/replicas
  - path: internal/proto/imports
lint:
  use:
    - STANDARD
  ignore:
    # Restates a few public annotations with their public numbers. Their style isn't ours to choose.
    - internal/proto/imports
  ignore_only:
    # The names of these values are the reasons that callers get, as in google.api.ErrorReason.
    ENUM_VALUE_PREFIX:
      - proto/consent/v1/error.proto
breaking:
  use:
    - FILE
    - FIELD_NO_DELETE_UNLESS_NAME_RESERVED
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  except:
    # A field may be deleted if its number and name are reserved.
    - FIELD_NO_DELETE
  # tools/verify.sh compares images, so these paths are relative to a module.
  ignore:
    - google
