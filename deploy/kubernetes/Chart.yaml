apiVersion: v2
name: consentd
description: A cluster of consentd, which answers whether a person's data may be used for a purpose
home: https://github.com/consentd/consentd
version: 0.6.0
# The default tag of the image. "make packages" writes the version of its images here.
appVersion: "0.6.0"
