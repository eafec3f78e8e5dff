# The source of docs/policy-reference.md. All text is Markdown. After an edit, regenerate the page:
#
#   FLOTILLA_WRITE_DOCS=1 tests/run.sh test document::reference
#
# The description of a field becomes a table cell, so it must be a single paragraph without `|`.

introduction: |
  This page describes every key of the policy file and of namespace settings. For an introduction, see [the policy](policy.md) and [teams and namespaces](teams.md).

  - **The policy** applies to the whole cluster. Check a file with `flotillactl policy plan FILE`, and activate it with `flotillactl policy apply FILE`. It can be up to 1 MiB, and only `rules` is required.
  - **Namespace settings** apply to one namespace, such as `pay`, and are managed by its owners with `flotillactl namespace plan` and `flotillactl namespace apply`. They can be up to 64 KiB, and must contain at least one key other than `version`. If they may use a top-level key, they may use all keys below it. Every repository pattern in them must begin with the name of the namespace and a slash. They also have the keys [`owners` and `quota`](teams.md#assign-owners), which only admins can change: a list of up to 20 users and groups, and a size.

  Each file is a single YAML document. Unknown and duplicate keys are rejected. Wherever a list of strings is expected, you can also write a single string. Put quotes around values that begin with `*`, `@`, `{`, `[` or `#`, and around strings that look like numbers, such as the tag `"1.0"`.

  Each example shows only the keys under discussion. Add them to your existing policy, because `apply` replaces the whole document.

sections:
  - key: version
    type: integer
    default: none
    namespace: true
    description: |
      The version of the document that this file is based on. `flotillactl policy get` and `flotillactl namespace get` print it on the first line. If another version has been applied since, the file is rejected, so that concurrent edits do not overwrite each other. Omit the key if you keep the file in Git: the file then replaces any version.
    example: |
      version: 3

  - key: groups
    type: map of names to lists of subjects
    default: none
    namespace: false
    description: |
      Defines groups that other keys, including those of namespace settings, can refer to as `@NAME`. A group name cannot begin with `@` or `$`, and cannot contain `:`, `*`, `{` or `}`.

      The members are users and other groups, including those of an identity provider. Robot accounts, wildcards, placeholders and subjects that begin with `$` cannot be members.
    example: |
      groups:
        platform: [ann, bob]
        team-pay: [eve, "@ldap:payments"]

  - key: rules
    type: list of maps
    default: required in the policy
    namespace: true
    description: |
      Access rules grant permissions on repositories to users and groups. Access is denied by default, and there are no deny rules, so the order does not matter. The policy can have up to 5,000 rules; write `rules: []` to grant nothing.

      Rules in namespace settings add to the permissions that the policy grants. They cannot grant `scan` or `report`, and can grant only `pull` to `$all`, which also requires `owners.public`. Together, they can use up to 100 different repository patterns and 10 placeholders.
    fields:
      - key: repositories
        type: list of patterns
        default: required
        description: The repositories that the rule applies to. The patterns can contain placeholders such as `{team}`.
      - key: users
        type: list of subjects
        default: required
        description: >-
          The users and groups that receive the permissions, or `$authenticated` or `$all`. Robot accounts cannot be
          listed, because [each has its own permissions](robots.md).
      - key: rights
        type: list of permissions
        default: required
        description: The permissions that the rule grants. See the table of permissions at the end of this page.
      - key: tags
        type: list of patterns
        default: all tags
        description: >-
          Restricts `push` and `delete` to the matching tags. Pulls are not restricted. The rule must grant `push` or
          `delete`, and cannot grant `manage`, `own`, `scan` or `report`.
      - key: except
        type: list of patterns
        default: none
        description: Excludes the matching tags from `tags`. It requires `tags`.
    example: |
      rules:
        - {repositories: ["{team}/**"], users: ["@team-{team}"], rights: [push, delete]}
        - {repositories: ["pay/**"], users: [ann], rights: [push], tags: ["*"], except: [latest]}
        - {repositories: ["public/**"], users: [$all], rights: [pull]}

  - key: admins
    type: list of subjects
    default: none
    namespace: false
    description: |
      Administrators can manage images, namespaces, the policy, accounts and robot accounts with their own login. The role does not allow them to pull or push, or to manage nodes.

      List up to 100 users, groups and robot accounts by their full names, without placeholders. Robot accounts that belong to a team are not allowed.
    example: |
      admins: ["@ldap:platform", "robot:gitops"]

  - key: auditors
    type: list of subjects
    default: none
    namespace: false
    description: |
      Auditors have read-only access to what administrators manage, and can run `flotillactl policy plan`. The list has the same format and limit as `admins`.
    example: |
      auditors: ["@ldap:security", "robot:review"]

  - key: owners
    type: map
    default: none
    namespace: false
    description: |
      Controls what the [owners of namespaces](teams.md) may configure. In the policy, this key does not name the owners: use a rule with the `own` permission, or the [`owners` of the namespace settings](teams.md#assign-owners).
    fields:
      - key: public
        type: boolean
        default: "`false`"
        description: >-
          Allows namespace settings to grant `pull` to `$all`. If you turn it off again, these repositories become
          private immediately.
      - key: exceptions
        type: boolean
        default: "`false`"
        description: >-
          Applies the `exceptions` in namespace settings to the trust rules of the policy, in addition to those of the
          namespace.
      - key: webhooks
        type: list of hosts
        default: none
        description: >-
          Up to 100 hosts that the webhooks of a namespace may send to. An entry can have a scheme and a port, but no
          path. Both must match the URL of the webhook, and the default is HTTPS on port 443. `*.example.com` matches
          all subdomains, but not `example.com` itself.
    example: |
      owners:
        public: true
        webhooks: [hooks.slack.com, "*.example.com", "http://ci.internal:8080"]

  - key: robots
    type: map
    default: none
    namespace: false
    description: |
      Sets limits for all [robot accounts](robots.md). The accounts themselves are created with `flotillactl robot create`.
    fields:
      - key: maxlife
        type: duration
        default: no limit
        description: >-
          The maximum lifetime of a new secret. It shortens the default lifetime of 90 days if that is longer, and a
          request for a longer lifetime is rejected. Existing secrets are not affected. Values above `3650d` are
          treated as `3650d`.
    example: |
      robots: {maxlife: 30d}

  - key: contact
    type: string
    default: none
    namespace: true
    description: |
      Tells users where to ask for help, in one line of up to 200 bytes. It appears in the web UI and in the error messages of denied requests. The contact of the policy is visible to everyone, including anonymous clients. The contact of a namespace is visible only to those who may pull the repository.
    example: |
      contact: "#platform or platform@example.com"

  - key: rates
    type: list of maps
    default: no limits
    namespace: false
    description: |
      Up to 100 [rate limits](scaling.md) for requests to the registry, the API and the web UI. The first entry that matches a client applies, so `$all` is only allowed in the last entry. Each node counts the requests of each client separately. A request over the limit is delayed for up to 20 seconds, and is then rejected with status 429.
    fields:
      - key: users
        type: list of subjects
        default: required
        description: >-
          The users, groups and robot accounts that the limit applies to, or `$anonymous`, `$authenticated` or `$all`.
      - key: requests
        type: string
        default: required
        description: >-
          A number from 1 to 1000000 followed by `/s`, `/m` or `/h`, or the word `unlimited`. A client may send the
          requests of a whole period in one burst.
    example: |
      rates:
        - {users: ["robot:kubelet"], requests: unlimited}
        - {users: [$anonymous], requests: 600/m}
        - {users: [$all], requests: 500/s}

  - key: immutable
    type: list of maps
    default: none
    namespace: true
    description: |
      Up to 1,000 rules that make [tags immutable](retention.md). No one can overwrite or delete a matching tag, or delete its image or repository, and retention skips it. A tag is immutable if a rule of either the policy or its namespace matches it. Signature tags such as `sha256-….sig` never match.
    fields:
      - &repositories
        key: repositories
        type: list of patterns
        default: required
        description: The repositories that the rule applies to.
      - &exceptrepositories
        key: exceptrepositories
        type: list of patterns
        default: none
        description: Excludes the matching repositories from this rule.
      - key: tags
        type: list of patterns
        default: required
        description: The tags that are immutable. Write `["*"]` for all tags.
      - key: except
        type: list of patterns
        default: none
        description: Excludes the matching tags from this rule.
    example: |
      immutable:
        - {repositories: ["**"], tags: ["v*"], except: ["*-rc*"]}

  - key: retention
    type: list of maps
    default: none
    namespace: true
    description: |
      Up to 1,000 [retention rules](retention.md), which delete old tags and images automatically. A tag that matches at least one rule is deleted, unless a matching rule keeps it. Tags that match no rule are never deleted, and neither are immutable tags or [running images](running.md).

      A rule needs at least one of `last`, `lastimages`, `pushed` and `pulled`, unless it only deletes untagged images. If it has several, any one of them is enough to keep a tag. Counts must be greater than zero.

      Namespace settings cannot delete a tag that a rule of the policy keeps or lists in `except`. Owners can add or change retention rules only if `storage.delete.enabled` is set in the [configuration](config.md).
    fields:
      - *repositories
      - *exceptrepositories
      - key: tags
        type: list of patterns
        default: required
        description: >-
          The tags that the rule may delete. Write `["*"]` for all tags. Omit this key in a rule that only deletes
          untagged images.
      - key: except
        type: list of patterns
        default: none
        description: Excludes the matching tags from this rule. Another rule of the same document can still delete them.
      - key: last
        type: integer
        default: none
        description: >-
          Keeps this many of the most recently pushed matching tags in each repository. An image with three matching
          tags counts three times.
      - key: lastimages
        type: integer
        default: none
        description: >-
          Keeps this many images in each repository, with all their matching tags. It selects the images that most
          recently received a matching tag.
      - key: lastpulled
        type: integer
        default: none
        description: >-
          Keeps this many of the most recently pulled images in each repository, with all their matching tags. It
          requires `last`, `lastimages`, `pushed` or `pulled`, so that new images are not deleted before their first
          pull.
      - key: pushed
        type: duration
        default: none
        description: Keeps a tag for this long after its last push.
      - key: pulled
        type: duration
        default: none
        description: >-
          Keeps a tag for this long after the last pull of its image, or after its last push if that is later.
      - key: untagged
        type: duration
        default: none
        description: >-
          Deletes images that have had no tag and no pull for this long, and at least for `gc.grace`. It overrides
          `gc.deleteuntagged` and `gc run --untagged` in the repositories of the rule.
      - key: wholeimages
        type: boolean
        default: "`false`"
        description: >-
          Keeps all tags of an image that the rule keeps, including those that do not match `tags`. It cannot be
          combined with `last`; use `lastimages` instead.
    example: |
      retention:
        - {repositories: ["**"], tags: ["pr-*"], lastimages: 10, pulled: 30d}
        - {repositories: ["ci/**"], untagged: 7d}

  - key: undo
    type: duration
    default: "`7d` if the policy has retention rules, otherwise `gc.grace`"
    namespace: false
    description: |
      How long deleted tags, images and repositories stay in the trash, from which they can be restored. Their space in the blob store is freed only afterwards. The maximum is `365d`. If the value is shorter than `gc.grace` in the [configuration](config.md), `gc.grace` applies. If the policy has neither `undo` nor retention rules, whatever the retention rules of a namespace delete still stays in the trash for at least seven days.
    example: |
      undo: 14d

  - key: ignorepulls
    type: list of subjects
    default: none
    namespace: false
    description: |
      The users, groups and robot accounts whose pulls do not count for retention. List mirrors and third-party scanners here, because their regular pulls would otherwise make every image appear to be in use.
    example: |
      ignorepulls: ["@scanners", "robot:mirror"]

  - key: quotas
    type: list of maps
    default: no limits
    namespace: true
    description: |
      Up to 1,000 [storage quotas](retention.md), at most one for each path. A push that would exceed a quota is denied; pulls and deletes continue to work. A layer counts once in each repository that uses it. If both the policy and namespace settings have a quota for a path, the lower one applies. The [`quota` that an admin gives a namespace](teams.md#assign-owners) replaces the policy's.
    fields:
      - key: namespace
        type: string
        default: required
        description: >-
          A path without wildcards, such as `pay` or `pay/ml`. The quota covers the repository of that name and all
          repositories below it. `"*"` sets the default quota for each namespace that has no
          other. Namespace settings can only name their own namespace or a path below it.
      - key: bytes
        type: size
        default: required
        description: The maximum total size of these repositories. It must be greater than zero.
    example: |
      quotas:
        - {namespace: "*", bytes: 50GiB}
        - {namespace: pay, bytes: 1.5TB}

  - key: trust
    type: list of maps
    default: none
    namespace: true
    description: |
      Up to 1,000 [trust rules](trust.md), which block pulls of vulnerable or unsigned images. An image must pass every rule that matches its repository, in both the policy and its namespace.

      A rule needs `severity`, `signedby` or both. The keys `fixable`, `newfindings`, `unscanned`, `uncovered` and `endoflife` require `severity`.
    fields:
      - *repositories
      - key: severity
        type: "`unknown`, `low`, `medium`, `high` or `critical`"
        default: none
        description: Blocks images that have a vulnerability of this severity or higher.
      - key: fixable
        type: boolean
        default: "`false`"
        description: Counts only vulnerabilities for which a fixed version is available.
      - key: newfindings
        type: duration
        default: none
        description: >-
          A grace period for vulnerabilities that appear, become more severe or receive a fix after the first scan of
          an image. Without it, they block the image immediately.
      - key: unscanned
        type: "`block` or `allow`"
        default: "`block`"
        description: >-
          What happens to images that have no scan result. Images in the pull-through cache are always allowed until
          they have one.
      - key: uncovered
        type: "`allow` or `block`"
        default: "`allow`"
        description: >-
          What happens to images whose operating system the scanner does not support, or in which it finds no packages.
      - key: endoflife
        type: "`allow` or `block`"
        default: "`allow`"
        description: What happens to images whose operating system no longer receives security updates.
      - key: signedby
        type: list of strings
        default: none
        description: >-
          One to 10 names from `keys` in the same document. The image must be signed by at least one of them; to
          require two signatures, write two rules. It requires `exempt`, because cosign must pull an image before it
          can sign it.
      - key: exempt
        type: list of subjects
        default: none
        description: >-
          The users, groups and robot accounts that may pull images that this rule blocks. They still need the `pull`
          permission, and receive a `Warning` header.
      - key: mode
        type: "`block` or `warn`"
        default: "`block`"
        description: With `warn`, an image that fails the rule is served with a `Warning` header instead of being blocked.
    example: |
      trust:
        - {repositories: ["prod/**"], severity: critical, fixable: true, newfindings: 72h}

  - key: keys
    type: map of names to public keys or keyless signers
    default: none
    namespace: true
    description: |
      Up to 100 signers that trust rules can name in `signedby`. A value is either a public key in PEM format, such as the content of `cosign.pub`, or a map that describes a keyless signer. A public key must be ECDSA P-256, ECDSA P-384, or RSA with at least 2,048 bits.

      A keyless signer has the following keys. The example of `roots` shows one.
    fields:
      - key: root
        type: string
        default: required
        description: The name of the entry of `roots`, in the same document, that signatures are verified against.
      - key: issuer
        type: string
        default: required
        description: The exact URL of the OIDC issuer in the signing certificate. Wildcards are not allowed.
      - key: identity
        type: pattern
        default: required
        description: >-
          The URI or email address in the signing certificate. Regular expressions are rejected, and so are patterns
          that have a wildcard but no letter or digit.
      - key: repository
        type: pattern
        default: any
        description: >-
          The full URL of the source repository, such as `https://github.com/acme/pay`. Set it if `identity` names a
          reusable workflow, because all callers of that workflow have the same identity.
      - key: ref
        type: pattern
        default: any
        description: The full Git reference that was built, such as `refs/heads/main` or `refs/tags/v*`.
    example: |
      keys:
        release: |
          -----BEGIN PUBLIC KEY-----
          MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAECR02EUFsnAGh4Jo4LJx40kY6K8Uj
          xfs5FVcrB4cT7+v+tVppRI4w9rZQ/u2tmK16l0xFMMFoNcTDuM53Ecg91g==
          -----END PUBLIC KEY-----
      trust:
        - {repositories: ["prod/**"], signedby: [release], exempt: ["robot:ci"]}

  - key: roots
    type: map of names to trusted roots
    default: none
    namespace: true
    description: |
      Up to 10 Sigstore trusted roots for verifying keyless signatures. Each value is the content of a `trusted_root.json` file with at least one certificate authority. For the public Sigstore instance, `cosign initialize` downloads this file to a directory below `~/.sigstore/root`. Nodes never update a root, so apply the new file when Sigstore rotates its keys.
    example: |
      roots:
        sigstore: |
          … the content of trusted_root.json …
      keys:
        ci:
          root: sigstore
          issuer: https://token.actions.githubusercontent.com
          identity: https://github.com/acme/*/.github/workflows/release.yml@refs/heads/main
      trust:
        - {repositories: ["prod/**"], signedby: [ci], exempt: ["robot:ci"]}

  - key: exceptions
    type: list of maps
    default: none
    namespace: true
    description: |
      Up to 1,000 temporary exceptions to trust rules, also known as a CVE allowlist. Each needs either `finding` or `digest`, but not both. Exceptions in namespace settings apply only to the trust rules of that namespace, unless the policy sets `owners.exceptions`.
    fields:
      - key: repositories
        type: list of patterns
        default: required
        description: The repositories that the exception applies to.
      - key: finding
        type: string
        default: none
        description: >-
          The ID of one vulnerability to ignore, without wildcards. It has an effect only if the vulnerability is among
          the 100 most severe of an image.
      - key: digest
        type: string
        default: none
        description: >-
          The full digest of an image that passes all trust rules, including `signedby`. It does not override `blocked`.
      - key: until
        type: date or time
        default: required
        description: >-
          When the exception expires. A date such as `2027-03-01` means the start of that day in UTC. A time such as
          `2027-03-01T12:00` is in UTC, unless it has an offset such as `+01:00`.
      - key: reason
        type: string
        default: required
        description: Explains why the exception is acceptable.
    example: |
      exceptions:
        - {repositories: [prod/web], finding: CVE-2099-0001, until: 2027-03-01, reason: The code is not reachable}

  - key: blocked
    type: list of maps
    default: none
    namespace: true
    description: |
      Up to 1,000 images or artifacts that only clients with the `scan` permission can pull. An entry in the policy applies to all repositories, and an entry in namespace settings to those of the namespace.
    fields:
      - key: digest
        type: string
        default: required
        description: >-
          The full digest, without a repository name. The digest of a multi-platform index also blocks its platforms,
          in the repositories that contain the index.
      - key: reason
        type: string
        default: required
        description: An explanation of up to 500 bytes, which clients see when their pull is denied.
    example: |
      blocked:
        - digest: sha256:4c2a2b8414c2f0e19b40d97a64513c7d8e5f6a7b8c9d0e1f2a3b4c5d6e7f8091
          reason: Contains a leaked key

syntax: |
  ## Patterns

  Patterns are globs or [version ranges](#version-ranges), not regular expressions, and must match the whole name. A repository pattern is written in lowercase, without a registry host, a tag, or a slash at either end.

  | Syntax | Matches | Allowed in |
  | --- | --- | --- |
  | `*` | Any text without a slash. `pay/*` matches `pay/api`, but not `pay/ml/train`. | All patterns |
  | `**` | Any text. `pay/**` matches every repository below `pay`, but not `pay` itself. | All patterns |
  | `?` | One character other than a slash. | All tag patterns, and repositories in `immutable` and `retention` |
  | `[0-9a-f]` | One character of the class. | The same |
  | `[^0-9]` or `[!0-9]` | One character that is neither in the class nor a slash. | The same |
  | `{team}` | The value of a placeholder. | `repositories` and `users` of `rules` |

  A placeholder has the same value in `repositories` and in `users`, so one rule can serve all teams. With `repositories: ["{team}/**"]` and `users: ["@team-{team}"]`, the members of `team-pay` get access to `pay/**`.

  - The name of a placeholder consists of letters, digits and `_`. Its value is one component of a repository name: lowercase letters and digits, with `.`, `_` or `-` between them.
  - Every entry of `users` must contain all placeholders of `repositories`. Additional placeholders match any such value.
  - In `users`, two placeholders must be separated by `/` or `:`.

  ## Version ranges

  In every `tags` and `except`, including those of [replication rules](replication.md), an entry that begins with `^`, `~`, `=`, `<` or `>` is a version range. It matches only releases: tags of one to three numbers, with an optional `v`. It never matches a pre-release (`1.2.0-rc1`), a variant (`1.2.0-alpine`) or a date (`20260127`). In the policy and in the settings of a namespace, ranges need [feature level 8](upgrading.md#level-8).

  | Range | Matches |
  | --- | --- |
  | `">=0"` | All releases. |
  | `"^1"` | The releases of 1.x: `1`, `1.4` and `v1.4.2`. |
  | `"^1.0.0"` | The same, but only with three numbers. A tag needs at least as many numbers as the range writes, so use this form to leave out tags that move, such as `1` and `1.4`. |
  | `"~1.4"` | `1.4` and its patch releases. |
  | `">=1.4, <3"` | Releases that meet both bounds. Missing numbers count as 0. |

  ## Subjects

  A subject identifies the clients that a setting applies to. It can be up to 512 bytes long.

  | Subject | Meaning | Allowed in |
  | --- | --- | --- |
  | `ann` | A [local user](users.md), or a user of the password file. | All lists of subjects |
  | `ldap:ann` | A user from [single sign-on](people.md), or a [workload](workloads.md), prefixed with the name of its source. | All lists of subjects |
  | `@release` | The members of a group that is defined in `groups`. | All lists of subjects |
  | `@ldap:payments` | The members of a group from that source. | All lists of subjects |
  | `robot:ci` | A [robot account](robots.md) that an operator has created. | `admins`, `auditors`, `rates`, `ignorepulls`, `exempt` |
  | `robot:pay/ci` | A robot account of a team. | `rates`, `ignorepulls`, `exempt` |
  | `$authenticated` | Every person who has logged in, and the robot accounts of teams. Workloads and other robot accounts are not included. | `rules`, `rates` |
  | `$anonymous` | Clients that have not logged in. | `rates` |
  | `$all` | Everyone, including anonymous clients. | `rules`, `rates` |

  Subjects cannot contain wildcards, with one exception. A subject in `rules` can end with `/**`, which matches any text without a colon. For example, `"@ci:acme/api:refs/heads/**"` matches the jobs of all branches.

  ## Permissions

  These are the values of `rights` in an access rule. Every permission except `report` includes `pull`.

  | Permission | Allows | Restrictions |
  | --- | --- | --- |
  | `pull` | Pulling images, and seeing the repository in lists. | None. |
  | `push` | Pushing images, and moving tags. | Namespace settings cannot grant it to `$all`. |
  | `delete` | Deleting and undeleting, if `storage.delete.enabled` is set. | Namespace settings cannot grant it to `$all`. |
  | `manage` | Creating robot accounts for the repositories. | Only people can use it. It cannot be granted to `$all`. |
  | `own` | Changing the settings of a namespace. It includes `push`, `delete` and `manage`. | It needs patterns that cover whole namespaces, such as `pay/**` or `{team}/**`. It cannot be granted to `$all` or `$authenticated`. |
  | `scan` | Uploading scan results, and pulling blocked images. | Only the policy can grant it, and not to `$all` or `$authenticated`. |
  | `report` | Reporting [running images](running.md). | Only the policy can grant it, and not to `$all`. |

  ## Durations

  A duration consists of one or more numbers with units, such as `12h`, `14d`, `1h30m`, `1.5h` or `30 days`. The units are `s` (seconds), `m` (minutes), `h` (hours), `d` (days) and `w` (weeks). Months and years are not supported, and `M` is rejected because it is ambiguous. The total must be a whole number of seconds, and greater than zero.

  ## Sizes

  A size is a number with a unit, such as `500GiB` or `1.5TB`, or an unquoted integer number of bytes.

  | Units | Meaning |
  | --- | --- |
  | `B` | Bytes. |
  | `kB`, `MB`, `GB`, `TB`, or `k`, `M`, `G`, `T` | Powers of 1,000. |
  | `KiB`, `MiB`, `GiB`, `TiB`, or `Ki`, `Mi`, `Gi`, `Ti` | Powers of 1,024. |

  Units are not case-sensitive, except that `m`, `Kb`, `Mb`, `Gb` and `Tb` are rejected because they usually mean minutes or bits.
