apiVersion: v2
name: consentd
description: A highly available consentd cluster, which checks whether a person's data may be used for a purpose
home: https://github.com/consentd/consentd
version: 0.15.0
# The default image tag. "make packages" writes the version of its images here.
appVersion: "0.15.0"
