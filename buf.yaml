version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  ignore:
    # Restates a few public annotations with their public numbers. Their style isn't ours to choose.
    - proto/google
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
  ignore:
    - proto/google
