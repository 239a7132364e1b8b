name: Bug report
description: Report an error, a crash, or behavior that differs from the manual
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Issues are public, so remove tokens and people's ids. Report a lost opt-out, or an ALLOW that the policy and the
        record don't support, privately with "Report a vulnerability" on the Security page.
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `consentd version`, and your client's language and version.
    validations:
      required: true
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the commands or code that reproduce it.
    validations:
      required: true
  - type: textarea
    id: output
    attributes:
      label: Output
      description: Errors and logs. For an unexpected answer, add the policy and `consentd check --explain`. For a cluster, add `consentd cluster status`.
      render: text
