<?xml version="1.0" encoding="UTF-8"?>
<!--
  Maven settings for an offline build with Debian's packages, which .ci/run lists:

      mvn -s debian.xml install

  Warnings are errors here, but not in pom.xml: a later JDK's new warnings must not break a user's build.
-->
<settings>
  <!-- Debian's artifacts are patched, so they must stay out of ~/.m2. -->
  <localRepository>${user.dir}/target/repository</localRepository>

  <mirrors>
    <mirror>
      <id>debian</id>
      <mirrorOf>*</mirrorOf>
      <url>file:///usr/share/maven-repo</url>
    </mirror>
  </mirrors>

  <profiles>
    <profile>
      <id>debian</id>
      <activation>
        <activeByDefault>true</activeByDefault>
      </activation>
      <properties>
        <surefire.version>2.22.3</surefire.version>
        <maven.compiler.failOnWarning>true</maven.compiler.failOnWarning>
      </properties>
    </profile>
  </profiles>
</settings>
