# Generated from proto/src/admin/requests.rs. Nodes serve it together with routes.yaml.
components:
  schemas:
    AcceptTag:
      additionalProperties: false
      description: Moves a cached tag to its present image at the upstream, without waiting for `proxy.minage`. The answer is the digest.
      properties:
        image:
          description: Like `docker.io/library/alpine:3`.
          type: string
      required:
      - image
      type: object
    AccessEntry:
      description: The rights that one rule gives to one caller or group.
      properties:
        display_name:
          description: The name that the provider shows.
          type:
          - string
          - 'null'
        group:
          description: Group through which the rule applies.
          type:
          - string
          - 'null'
        namespace:
          description: The namespace whose document has the rule; `None` for the policy.
          type:
          - string
          - 'null'
        number:
          description: Number of the rule, from 1. `None` if the list of a robot alone gives the rights.
          format: uint
          minimum: 0
          type:
          - integer
          - 'null'
        rights:
          description: The rights.
          items:
            type: string
          type: array
        rule:
          description: The rule, or the entry in the list of the robot.
          type: string
        who:
          description: A caller, `@group`, `$authenticated` or `$all`.
          type: string
      required:
      - who
      - rights
      - rule
      type: object
    AccessList:
      description: Everybody who can reach a repository.
      properties:
        count:
          description: Number of all entries.
          format: uint64
          minimum: 0
          type: integer
        entries:
          description: 'At most `LISTED_MAX` entries: first the groups, then the robots, then the users.'
          items:
            $ref: '#/components/schemas/AccessEntry'
          type: array
        nested_groups:
          default: false
          description: True if the rights of an LDAP group also apply to the groups within it (`auth.ldap.nested`).
          type: boolean
        notes:
          description: Limits of the list.
          items:
            type: string
          type: array
        version:
          description: Version of the policy; 0 for the rules of the node's configuration.
          format: uint64
          minimum: 0
          type: integer
      required:
      - version
      - entries
      - count
      - notes
      type: object
    Account:
      description: The account of a person.
      properties:
        blocked:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Start of its block.
        confirmed:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Last time at which its source has accepted it.
        display_name:
          description: The name that the provider shows.
          type:
          - string
          - 'null'
        former_names:
          description: Earlier names that are still bound to it.
          items:
            type: string
          type: array
        id:
          description: Its id at the directory or the provider, if that is known.
          type:
          - string
          - 'null'
        name:
          description: Its name in rules and logs.
          type: string
        reason:
          description: Reason for a state other than `active`.
          type:
          - string
          - 'null'
        state:
          description: '`active`, `blocked`, `refused`, `unconfirmed` or `released`.'
          type: string
      required:
      - name
      - former_names
      - state
      type: object
    Accounts:
      description: Accounts, by name.
      properties:
        accounts:
          description: At most `LISTED_MAX` of them.
          items:
            $ref: '#/components/schemas/Account'
          type: array
        count:
          description: Number of all.
          format: uint64
          minimum: 0
          type: integer
      required:
      - accounts
      - count
      type: object
    Activity:
      description: Who did what in a namespace.
      properties:
        entries:
          description: The newest first.
          items:
            $ref: '#/components/schemas/Entry'
          type: array
        next:
          description: Cursor of the next page, if there is one.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
      required:
      - entries
      type: object
    Actor:
      description: Person or component that made a change.
      properties:
        kind:
          description: |-
            `user`, `anonymous`, `operator`, `collection` (garbage collection), `cache` (the pull-through cache), `retention`,
            `adoption` (from registry:2) or `unknown`.
          type: string
        name:
          description: Name of the user, or credentials of the operator.
          type: string
      required:
      - kind
      type: object
    AddUser:
      additionalProperties: false
      description: Creates a local user.
      properties:
        force:
          default: false
          description: Take the name even if the password file, LDAP or OpenID Connect has it.
          type: boolean
        name:
          default: ''
          description: The name for logins and in the policy.
          type: string
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          default: null
          description: Without it, a random password is generated and returned.
        permanent:
          default: false
          description: The password works at once. Otherwise the user must replace it first.
          type: boolean
      type: object
    AddWebhook:
      additionalProperties: false
      description: Adds a webhook, or replaces one that has lost its URL in a restore.
      properties:
        authorization:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: Value of the header `Authorization`. It is never shown.
        chat:
          default: false
          description: Send chat messages in place of events.
          type: boolean
        events:
          default: []
          description: Some of `push`, `delete`, `finding`, `blocked`, `quota`, `retention` and `settings`; empty for all.
          items:
            type: string
          type: array
        format:
          anyOf:
          - $ref: '#/components/schemas/HarborFormat'
          - type: 'null'
          description: Send events in one of Harbor's formats, which have only `push` and `delete`.
        name:
          description: Name of the webhook.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
        url:
          $ref: '#/components/schemas/Password'
          description: Address of the receiver. Only its host is ever shown.
      required:
      - namespace
      - name
      - url
      type: object
    Admission:
      description: The answer to a pull by a caller who is not exempt. The greatest value of all platforms counts.
      enum:
      - served
      - warned
      - unknown
      - blocked
      type: string
    AlternativeStatus:
      description: The state of an alternative of an upstream.
      properties:
        problem:
          description: Error of a request that this node has just sent; `None` if the alternative responds.
          type:
          - string
          - 'null'
        url:
          description: Its URL.
          type: string
      required:
      - url
      type: object
    AppliedConfiguration:
      description: The result of an apply.
      properties:
        robot_secrets:
          additionalProperties:
            $ref: '#/components/schemas/Password'
          description: The secret of each new robot, by its name. It is never shown again.
          type: object
        warning:
          description: Set if the changes are in effect, but have not reached the metadata backup.
          type:
          - string
          - 'null'
      required:
      - robot_secrets
      type: object
    ApplyConfiguration:
      additionalProperties: false
      description: Makes all changes of a plan at once, or none.
      properties:
        files:
          additionalProperties:
            type: string
          description: The text of each file, by its path within the directory.
          type: object
        plan:
          description: The `id` of the plan. If the changes are no longer those, nothing is changed.
          type: string
        prune:
          default: false
          description: Remove what exists only in the registry.
          type: boolean
        removes:
          description: '`removals.number` of the plan, if it has one.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        secrets:
          additionalProperties:
            $ref: '#/components/schemas/Password'
          default: {}
          description: Secret values, as for the plan.
          type: object
        source:
          default: ''
          description: Where people find the files, like the URL of a Git repository. The web UI shows it to owners, unless it is empty.
          type: string
      required:
      - files
      - plan
      type: object
    ApplyNamespace:
      additionalProperties: false
      description: Replaces the document of a namespace.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
        removes:
          description: '`removals.number` of the plan, if it has one.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        replaces:
          description: The version that it replaces. If another one is in force, nothing changes.
          format: uint64
          minimum: 0
          type: integer
        text:
          description: The document as YAML or JSON.
          type: string
      required:
      - namespace
      - text
      - replaces
      type: object
    ApplyPolicy:
      additionalProperties: false
      description: Makes a document the policy.
      properties:
        removes:
          description: Number of tags that it removes, as the plan has said. Needed if that is more than a tenth of all tags.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        replaces:
          description: The version that it replaces. If another one is in force, nothing changes.
          format: uint64
          minimum: 0
          type: integer
        text:
          description: The document.
          type: string
      required:
      - text
      - replaces
      type: object
    AuditMark:
      description: Last line of an audit log that the cluster knows.
      properties:
        hash:
          description: SHA-256 of the line, hexadecimal.
          type: string
        log:
          description: ID of the log.
          type: string
        node:
          description: Name of the node that writes the log.
          type: string
        number:
          description: Number of the line.
          format: uint64
          minimum: 0
          type: integer
        time:
          description: Time of the mark in UTC.
          type: string
      required:
      - log
      - number
      - hash
      - node
      - time
      type: object
    Backups:
      description: The archive of the metadata and the second store.
      properties:
        failure:
          description: Set if a store has not answered. Then the other fields may be absent for that reason.
          type:
          - string
          - 'null'
        restorable:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: The last moment that can be restored, if there is one.
        second_store:
          anyOf:
          - $ref: '#/components/schemas/SecondStore'
          - type: 'null'
          description: The second store, if there is one.
      type: object
    BlockAccount:
      additionalProperties: false
      description: Blocks an account, and ends its logins.
      properties:
        account:
          default: ''
          description: Its name or its id.
          type: string
        ends_secrets:
          default: false
          description: Also end the robot secrets that the person has received.
          type: boolean
        force:
          default: false
          description: Also block a name that neither the cluster nor a source knows.
          type: boolean
        reason:
          default: ''
          description: A note for other operators.
          type: string
      type: object
    BlockedImage:
      description: A blocked image that runs.
      properties:
        image:
          description: As it was reported, like `prod/api:v1`.
          type: string
        reason:
          description: The rule, and its reason.
          type: string
        runs:
          description: The sources that report it.
          items:
            type: string
          type: array
      required:
      - image
      - reason
      - runs
      type: object
    Blocks:
      description: Images that a new policy would block, and the present one does not.
      properties:
        count:
          description: Their number.
          format: uint64
          minimum: 0
          type: integer
        is_complete:
          description: False if the time was too short for all images.
          type: boolean
        listed:
          description: Some of them, each with its reason.
          items:
            type: string
          type: array
      required:
      - count
      - listed
      - is_complete
      type: object
    BrokenImage:
      description: An image that lacks a blob.
      properties:
        digest:
          description: Digest of its manifest or index.
          type: string
        repository:
          description: Name of its repository.
          type: string
        tags:
          description: Up to 100 of its tags.
          items:
            type: string
          type: array
      required:
      - repository
      - digest
      - tags
      type: object
    BrokenImages:
      description: A page of broken images. It can be empty although others follow.
      properties:
        images:
          description: The images, by repository.
          items:
            $ref: '#/components/schemas/BrokenImage'
          type: array
        next:
          description: Cursor of the next page; absent after the last one.
          type:
          - string
          - 'null'
      required:
      - images
      type: object
    CacheStatus:
      description: The state of the pull-through cache.
      properties:
        hits:
          description: Number of requests that the cache of this node answered since its start.
          format: uint64
          minimum: 0
          type: integer
        misses:
          description: Number of requests since then for content that was not in the cache.
          format: uint64
          minimum: 0
          type: integer
        size:
          description: Maximum size of all cached images in bytes; `None` if there is no limit.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        upstreams:
          description: The registries whose images are cached.
          items:
            $ref: '#/components/schemas/UpstreamStatus'
          type: array
      required:
      - upstreams
      - hits
      - misses
      type: object
    Category:
      description: One kind of content. A layer that fits several kinds counts for the first.
      properties:
        bytes:
          default: 0
          description: Its size.
          format: uint64
          minimum: 0
          type: integer
        freed:
          default: ''
          description: The time at which its space is freed under the settings in force.
          type: string
        name:
          default: ''
          description: '`tagged`, `untagged`, `cache`, `trash`, `uploads`, `pending_deletion` or `backups`.'
          type: string
        sooner:
          default: ''
          description: Advice on freeing it sooner.
          type: string
        title:
          default: ''
          description: The name for people.
          type: string
      type: object
    Change:
      description: Who made a change, and when.
      properties:
        by:
          $ref: '#/components/schemas/Actor'
          description: Person or component; `unknown` if events were off.
        time:
          description: Time in UTC.
          type: string
      required:
      - by
      - time
      type: object
    Chart:
      description: Files of a chart. Each is cut after 256 KiB.
      properties:
        is_cut:
          description: True if a file was cut.
          type: boolean
        readme:
          description: '`README.md`'
          type:
          - string
          - 'null'
        values:
          description: '`values.yaml`'
          type:
          - string
          - 'null'
      required:
      - is_cut
      type: object
    CheckAccess:
      additionalProperties: false
      description: Asks if a caller has a right.
      properties:
        action:
          description: '`pull`, `push`, `delete`, `manage`, `own`, `scan` or `report`.'
          type: string
        groups:
          default: []
          description: Groups that its source gives it.
          items:
            type: string
          type: array
        repository:
          description: Name of the repository.
          type: string
        user:
          description: Name of a user, `robot:NAME`, `SOURCE:NAME` for a caller from a source, or `$anonymous`.
          type: string
      required:
      - user
      - repository
      - action
      type: object
    CheckPatterns:
      additionalProperties: false
      description: |-
        Asks for warnings about patterns of repositories that match nothing, although a similar one would. Only the repositories that
        the caller may list count.
      properties:
        repositories:
          default: []
          description: Patterns like `pay/**`. The first 100 are checked.
          items:
            type: string
          type: array
      type: object
    Collection:
      description: The state of garbage collection.
      properties:
        breaker:
          description: True if the breaker paused it.
          type: boolean
        day_bytes:
          description: Bytes that the breaker counted in the last 24 hours.
          format: uint64
          minimum: 0
          type: integer
        day_bytes_max:
          description: Limit of the breaker in bytes. Above it, garbage collection pauses.
          format: uint64
          minimum: 0
          type: integer
        delays:
          $ref: '#/components/schemas/Delays'
          description: The delays.
        mode:
          description: '`on`, `paused` or `verify`.'
          type: string
        mono:
          description: Replicated time in milliseconds.
          format: uint64
          minimum: 0
          type: integer
        queues:
          description: The queues.
          items:
            $ref: '#/components/schemas/CollectionQueue'
          type: array
        reason:
          description: Reason for the pause, given by an operator or the breaker.
          type: string
        since_wall:
          description: Time of the last change of the mode, in Unix milliseconds; 0 if it was never changed.
          format: uint64
          minimum: 0
          type: integer
        suspects:
          description: Number of blobs whose objects are missing or damaged.
          format: uint64
          minimum: 0
          type: integer
      required:
      - mode
      - reason
      - breaker
      - since_wall
      - mono
      - day_bytes
      - day_bytes_max
      - suspects
      - delays
      - queues
      type: object
    CollectionQueue:
      description: A queue of garbage collection.
      properties:
        due:
          description: Number of due entries, counted up to the same limit.
          format: uint64
          minimum: 0
          type: integer
        more:
          description: True if the limit was reached.
          type: boolean
        name:
          description: Name of the queue.
          type: string
        oldest_due_ms:
          description: Time since the oldest entry became due, in milliseconds; `None` if no entry is due or its time is not recorded.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        waiting:
          description: Number of entries, counted up to a limit.
          format: uint64
          minimum: 0
          type: integer
      required:
      - name
      - waiting
      - due
      - more
      type: object
    Comparison:
      description: A listing of the store, compared with the breakdown.
      properties:
        listed_bytes:
          default: 0
          description: Size of all listed objects.
          format: uint64
          minimum: 0
          type: integer
        missing_bytes:
          default: 0
          description: Bytes of blobs that the breakdown has, but the listing lacks.
          format: uint64
          minimum: 0
          type: integer
        notes:
          default: []
          description: Space that no listing shows, such as old object versions.
          items:
            type: string
          type: array
        remainders:
          default: []
          description: The listed objects that are in no category, the largest group first.
          items:
            $ref: '#/components/schemas/StorageRemainder'
          type: array
      type: object
    Condemned:
      description: Objects of a deleted or replaced blob. They will be deleted from the store; a new push of the digest creates new ones.
      properties:
        age_ms:
          description: Time since the objects were condemned, in milliseconds.
          format: uint64
          minimum: 0
          type: integer
        bytes:
          description: Total size in bytes.
          format: uint64
          minimum: 0
          type: integer
        left_ms:
          description: Time until the objects can be deleted, in milliseconds; 0 means now.
          format: uint64
          minimum: 0
          type: integer
        objects:
          description: Keys of the objects whose deletion has not begun.
          items:
            type: string
          type: array
      required:
      - bytes
      - age_ms
      - left_ms
      - objects
      type: object
    ConfigurationPlan:
      description: The differences between the registry and a directory of files.
      properties:
        changes:
          additionalProperties:
            items:
              type: string
            type: array
          description: Lines for what comes (`+ …`), goes (`- …`) and is replaced (`~ …`), by file.
          type: object
        id:
          description: Stands for these changes.
          type: string
        missing_secrets:
          description: The names of the secrets that an apply needs, and that the request lacks.
          items:
            type: string
          type: array
        mistakes:
          description: Reasons why the files cannot be applied.
          items:
            $ref: '#/components/schemas/FileMistake'
          type: array
        new_robots:
          description: The robots that are created, and get a secret.
          items:
            type: string
          type: array
        only_in_registry:
          additionalProperties:
            items:
              type: string
            type: array
          description: What exists only in the registry and stays, by the file that would have it. With `prune`, it is among the changes.
          type: object
        removals:
          anyOf:
          - $ref: '#/components/schemas/Removals'
          - type: 'null'
          description: What retention would remove, if its rules change.
        warnings:
          description: Parts that are valid, but probably not meant.
          items:
            type: string
          type: array
      required:
      - id
      - changes
      - only_in_registry
      - new_robots
      - missing_secrets
      - warnings
      - mistakes
      type: object
    ConfirmSite:
      additionalProperties: false
      description: Accepts a pairing from an earlier release whose account may not pair sites.
      properties:
        rule:
          description: Name of the rule, or the id of its pairing.
          type: string
      required:
      - rule
      type: object
    ConfirmWebhook:
      additionalProperties: false
      description: Makes the caller responsible for a webhook. That resumes one which is paused because the user who added it has lost their access.
      properties:
        name:
          description: Name of the webhook.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
      required:
      - namespace
      - name
      type: object
    ContentHolder:
      description: A repository that contains the digest, or did until recently.
      properties:
        deleted:
          description: True if the repository is deleted, and its content is being removed.
          type: boolean
        link:
          anyOf:
          - $ref: '#/components/schemas/Link'
          - type: 'null'
          description: Link to the digest as a blob.
        manifest:
          anyOf:
          - $ref: '#/components/schemas/ManifestHolders'
          - type: 'null'
          description: Manifest with the digest.
        repository:
          description: Name of the repository.
          type: string
        trash:
          anyOf:
          - $ref: '#/components/schemas/TrashState'
          - type: 'null'
          description: Deleted manifest with the digest, which can be undeleted.
      required:
      - repository
      - deleted
      type: object
    Coverage:
      enum:
      - covered
      - endoflife
      - uncovered
      type: string
    CreateNamespace:
      additionalProperties: false
      description: Creates a namespace whose name is not in use.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
        owners:
          default: []
          description: Users and `@groups` who get the right `own`. It may be empty if the policy names an owner.
          items:
            type: string
          type: array
        quota:
          description: Limit of its size, like `500GiB`. Without it, the default of the policy applies.
          type:
          - string
          - 'null'
      required:
      - namespace
      type: object
    CreateRobot:
      additionalProperties: false
      description: Creates a robot.
      properties:
        allow:
          description: Its rights, like `pay/**:pull,push`.
          items:
            type: string
          type: array
        life:
          description: Life of its secret, like `30d`, or `never`; `90d` by default.
          type:
          - string
          - 'null'
        name:
          description: Its name. An admin gives it to a team with a name like `pay/ci`.
          type: string
      required:
      - name
      - allow
      type: object
    Credentials:
      description: A robot with its new secret, which is never shown again.
      properties:
        allow:
          description: Its rights.
          items:
            type: string
          type: array
        created:
          $ref: '#/components/schemas/Time'
          description: Time of its creation.
        created_by:
          description: User who created it; `None` for an operator.
          type:
          - string
          - 'null'
        expired:
          description: True if its secret has expired.
          type: boolean
        expires:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: End of its secret; `None` if that has no end.
        former_expires:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: End of its former secret, while that works.
        has_harbor_secret:
          description: True if its secret was imported from Harbor and has not been rotated since.
          type: boolean
        last_used:
          description: Day of its last use in UTC, like `2026-12-27`.
          type:
          - string
          - 'null'
        lost_permissions:
          description: The reason why it does not have the permissions in `allow`. Only set in a list.
          type:
          - string
          - 'null'
        name:
          description: The name to log in with, and to rotate or delete it by. It has the namespace only if the caller sees another robot of this name.
          type: string
        namespace:
          description: The namespace of a team's robot.
          type:
          - string
          - 'null'
        received_by:
          description: User who has received its secret; `None` for an operator, or if that was not recorded.
          type:
          - string
          - 'null'
        secret:
          description: Its password.
          type: string
        secret_id:
          default: ''
          description: Changes with each new secret, and reveals nothing about it.
          type: string
        team:
          description: The groups and users whose rights limit those of a team's robot.
          items:
            type: string
          type:
          - array
          - 'null'
        warning:
          description: Set if a rotation is in effect, but has not reached the metadata backup.
          type:
          - string
          - 'null'
      required:
      - name
      - allow
      - created
      - expired
      - secret
      type: object
    Day:
      description: One day in UTC.
      properties:
        bytes:
          description: 'At its end: the bytes in the store, or those that the images of the caller''s namespaces use.'
          format: uint64
          minimum: 0
          type: integer
        pulls:
          description: Number of pulls.
          format: uint64
          minimum: 0
          type: integer
        pushes:
          description: Number of pushed tags.
          format: uint64
          minimum: 0
          type: integer
        start:
          $ref: '#/components/schemas/Time'
          description: Its start.
      required:
      - start
      - bytes
      - pushes
      - pulls
      type: object
    Delays:
      description: Delays of garbage collection in milliseconds, as replicated in the cluster.
      properties:
        delete_ms:
          description: '`gc.deletedelay`'
          format: uint64
          minimum: 0
          type: integer
        grace_ms:
          description: '`gc.grace`'
          format: uint64
          minimum: 0
          type: integer
        promise_ms:
          description: '`gc.promise`'
          format: uint64
          minimum: 0
          type: integer
        sweep_ms:
          description: '`gc.sweepdelay`'
          format: uint64
          minimum: 0
          type: integer
        untagged_ms:
          description: '`gc.deleteuntagged`; 0 if it is off'
          format: uint64
          minimum: 0
          type: integer
      required:
      - grace_ms
      - promise_ms
      - delete_ms
      - sweep_ms
      - untagged_ms
      type: object
    DeleteImage:
      additionalProperties: false
      description: Deletes a tag, or an image with its tags and with the platforms, signatures and SBOMs that nothing else needs.
      properties:
        reference:
          description: A tag, or the digest of a manifest.
          type: string
        repository:
          description: Name of the repository.
          type: string
        tags_version:
          description: For an image, its `tags_version` from `/api/v1/deletion`. The request then fails if the image has other tags by now.
          type:
          - string
          - 'null'
      required:
      - repository
      - reference
      type: object
    DeleteNamespace:
      additionalProperties: false
      description: Moves the repositories of a namespace to the trash, and deletes its document, robots, webhooks and activity.
      properties:
        dry_run:
          default: false
          description: Only report what would change.
          type: boolean
        force:
          default: false
          description: Also if some of its images are reported to run.
          type: boolean
        namespace:
          description: Name of the namespace.
          type: string
        plan:
          description: The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
          type:
          - string
          - 'null'
      required:
      - namespace
      type: object
    DeleteRemote:
      additionalProperties: false
      description: Deletes an upstream or a replication rule that was set through the API.
      properties:
        kind:
          $ref: '#/components/schemas/RemoteKind'
          description: Its kind.
        name:
          description: Its name.
          type: string
      required:
      - kind
      - name
      type: object
    DeleteRepository:
      additionalProperties: false
      description: Moves a repository with all its content to the trash. A cached one is deleted for good.
      properties:
        expected:
          anyOf:
          - $ref: '#/components/schemas/RepositoryContent'
          - type: 'null'
          description: The content that the caller has seen. If the repository has changed since, nothing is deleted.
        name:
          description: Name of the repository.
          type: string
      required:
      - name
      type: object
    DeleteRobot:
      additionalProperties: false
      description: Deletes a robot.
      properties:
        name:
          description: Its name.
          type: string
      required:
      - name
      type: object
    DeleteWebhook:
      additionalProperties: false
      description: Deletes a webhook.
      properties:
        name:
          description: Name of the webhook.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
      required:
      - namespace
      - name
      type: object
    Deleted:
      description: |-
        Deleted manifests and tags of a repository that can be undeleted. The lists have a maximum length; `more` is true if one is
        incomplete.
      properties:
        manifests:
          description: Deleted manifests.
          items:
            $ref: '#/components/schemas/DeletedManifest'
          type: array
        more:
          description: True if a list is incomplete.
          type: boolean
        tags:
          description: Tags that were deleted without their manifest.
          items:
            $ref: '#/components/schemas/DeletedTag'
          type: array
      required:
      - manifests
      - tags
      - more
      type: object
    DeletedManifest:
      description: A deleted manifest.
      properties:
        at_wall:
          default: 0
          description: Time of the deletion in Unix milliseconds.
          format: uint64
          minimum: 0
          type: integer
        deletion:
          $ref: '#/components/schemas/Change'
          description: Its deletion.
        digest:
          description: Digest of the manifest.
          type: string
        left_ms:
          description: 'Time for which it can be undeleted, in milliseconds; 0: only while garbage collection is not on.'
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Tags that are restored with it.
          items:
            type: string
          type: array
      required:
      - digest
      - left_ms
      - deletion
      - tags
      type: object
    DeletedRepository:
      description: A repository in the trash.
      properties:
        deleted:
          $ref: '#/components/schemas/Time'
          description: Time of its deletion.
        name:
          description: The name that it had.
          type: string
        runs:
          description: Some of the sources that report images of this name.
          items:
            type: string
          type: array
        size:
          description: Size of its blobs and manifests in bytes.
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Number of its tags.
          format: uint64
          minimum: 0
          type: integer
        until:
          $ref: '#/components/schemas/Time'
          description: Time at which it leaves the trash, if garbage collection is on.
      required:
      - name
      - tags
      - size
      - deleted
      - until
      - runs
      type: object
    DeletedTag:
      description: A deleted tag.
      properties:
        at_wall:
          default: 0
          description: Time of the deletion in Unix milliseconds.
          format: uint64
          minimum: 0
          type: integer
        deletion:
          $ref: '#/components/schemas/Change'
          description: Its deletion.
        digest:
          description: Digest of its manifest.
          type: string
        left_ms:
          description: 'Time for which it can be undeleted, in milliseconds; 0: only while garbage collection is not on.'
          format: uint64
          minimum: 0
          type: integer
        tag:
          description: Name of the tag.
          type: string
      required:
      - tag
      - digest
      - left_ms
      - deletion
      type: object
    Delivery:
      description: An attempt to send an event.
      properties:
        accepted:
          description: True if the receiver has accepted it.
          type: boolean
        at:
          $ref: '#/components/schemas/Time'
          description: Its time.
        event:
          description: The event, in words.
          type: string
        result:
          description: The status of the response, or the cause of the failure.
          type: string
      required:
      - at
      - event
      - accepted
      - result
      type: object
    DescribeNamespaces:
      additionalProperties: false
      description: Asks for 100 of the namespaces whose settings the caller may see, by name.
      properties:
        cursor:
          default: ''
          description: '`next` of the page before; empty for the first.'
          type: string
        text:
          default: ''
          description: Only names that contain this text.
          type: string
      type: object
    Description:
      description: The description of a repository.
      properties:
        text:
          description: Markdown.
          type: string
        version:
          description: Number of its changes.
          format: uint64
          minimum: 0
          type: integer
      required:
      - version
      - text
      type: object
    Details:
      description: An account with its credentials.
      properties:
        blocked:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Start of its block.
        can_release:
          description: True for a removed user whose name can be released now.
          type: boolean
        confirmed:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Last time at which its source has accepted it.
        display_name:
          description: The name that the provider shows.
          type:
          - string
          - 'null'
        former_names:
          description: Earlier names that are still bound to it.
          items:
            type: string
          type: array
        groups:
          description: Its groups, including those of the policy.
          items:
            type: string
          type: array
        id:
          description: Its id at the directory or the provider, if that is known.
          type:
          - string
          - 'null'
        is_removed:
          description: True for a local user who was removed. The account cannot be unblocked.
          type: boolean
        left_behind:
          default: []
          description: |-
            The working robot secrets, the webhooks, and the places in the policy and in namespaces that outlast the account, one line
            each.
          items:
            type: string
          type: array
        logins:
          description: Its logins. Those of users of the password file are not recorded.
          items:
            $ref: '#/components/schemas/Login'
          type: array
        name:
          description: Its name in rules and logs.
          type: string
        notes:
          description: Limits of what the cluster knows about it.
          items:
            type: string
          type: array
        reason:
          description: Reason for a state other than `active`.
          type:
          - string
          - 'null'
        secrets:
          description: The robot secrets that the person has received, and that the cluster still has a record of.
          items:
            $ref: '#/components/schemas/ReceivedSecret'
          type: array
        state:
          description: '`active`, `blocked`, `refused`, `unconfirmed` or `released`.'
          type: string
      required:
      - name
      - former_names
      - state
      - groups
      - logins
      - secrets
      - notes
      type: object
    EditRobot:
      additionalProperties: false
      description: Replaces the permissions of a robot. Its secret keeps working.
      properties:
        allow:
          default: []
          description: All its permissions from now on, like `pay/**:pull,push`.
          items:
            type: string
          type: array
        name:
          default: ''
          description: Its name, like `ci-pay` or `pay/ci`.
          type: string
        replaces:
          description: The permissions that the caller has read. If it has others by now, the request is refused with the difference.
          items:
            type: string
          type:
          - array
          - 'null'
      type: object
    EditWebhook:
      additionalProperties: false
      description: Changes a webhook. It keeps what the request leaves out, and the events that it has not delivered yet.
      properties:
        authorization:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: New value of the header `Authorization`; empty to remove it.
        events:
          description: All its events from now on; empty for all that its format has.
          items:
            type: string
          type:
          - array
          - 'null'
        format:
          anyOf:
          - $ref: '#/components/schemas/WebhookFormat'
          - type: 'null'
          description: New payload format.
        name:
          description: Name of the webhook.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
        replaces:
          description: The `version` that the caller has read. If the webhook has changed since, the request is refused with the difference.
          type:
          - string
          - 'null'
        url:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: New address of the receiver. For another host, a webhook with an `Authorization` header also needs `authorization`.
      required:
      - namespace
      - name
      type: object
    EmptyTrash:
      additionalProperties: false
      description: Empties the trash, and frees the layers that only wait for their deletion. Running images stay.
      properties:
        deleted_until:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          default: null
          description: Anything that was deleted later stays in the trash. After a dry run, send its `Purge::deleted_until`.
        dry_run:
          default: false
          description: Change nothing.
          type: boolean
      type: object
    EndLogins:
      additionalProperties: false
      description: Ends logins.
      properties:
        which:
          description: The id of a login, or the name of a caller for all of its logins.
          type: string
      required:
      - which
      type: object
    Entry:
      description: An event of a namespace.
      properties:
        at:
          $ref: '#/components/schemas/Time'
          description: Its time.
        by:
          description: The user or component that caused it.
          type: string
        event:
          description: Its kind, as for webhooks.
          type: string
        text:
          description: What happened, in words.
          type: string
      required:
      - at
      - by
      - event
      - text
      type: object
    Event:
      description: A change of the registry's content. Fields that do not apply are absent.
      properties:
        agent:
          description: Start of the header `User-Agent`.
          type: string
        by:
          $ref: '#/components/schemas/Actor'
          description: Person or component that made the change.
        cursor:
          description: Cursor after this event.
          format: uint64
          minimum: 0
          type: integer
        detail:
          description: The new findings, or the reason for a block.
          type: string
        digest:
          description: Digest of the manifest or blob.
          type: string
        event:
          description: '`push`, `mount`, `untag`, `delete`, `undelete`, `recover`, `finding` or `blocked`.'
          type: string
        from:
          description: Address of the client.
          type: string
        id:
          description: ID, the same as in webhooks.
          type: string
        media_type:
          description: Media type of the manifest.
          type: string
        method:
          description: HTTP method of the request.
          type: string
        node:
          description: ID of the node that handled the request.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        object:
          description: '`manifest`, `tag`, `blob`, `repository` or `cluster`.'
          type: string
        repository:
          description: Name of the repository.
          type: string
        request:
          description: ID of the request, as in the logs.
          type: string
        size:
          description: Size of the manifest or blob in bytes; absent for deletions.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        source:
          description: Repository from which the blob was mounted.
          type: string
        tag:
          description: Tag that was set, deleted or restored.
          type: string
        time:
          description: Time in UTC.
          type: string
      required:
      - cursor
      - time
      - event
      - object
      - id
      - by
      type: object
    Events:
      description: Stored events after a cursor, oldest first.
      properties:
        cursor:
          description: Cursor for the next request. Events of other repositories may be between the last event and this one.
          format: uint64
          minimum: 0
          type: integer
        events:
          description: The events.
          items:
            $ref: '#/components/schemas/Event'
          type: array
        gap:
          anyOf:
          - $ref: '#/components/schemas/Gap'
          - type: 'null'
          description: Set if events after the cursor were deleted before the reader got them.
        more:
          description: True if there are more events now.
          type: boolean
      required:
      - events
      - cursor
      - more
      type: object
    Explain:
      additionalProperties: false
      description: Asks for everything that keeps a manifest, a blob or an object of the store.
      properties:
        repository:
          description: Only search this repository.
          type:
          - string
          - 'null'
        what:
          description: A digest or its beginning, an image like `team/app:v1`, or a key of the store.
          type: string
      required:
      - what
      type: object
    ExportConfiguration:
      additionalProperties: false
      description: Asks for the files that describe the present configuration. They contain no secrets.
      type: object
    FileMistake:
      description: A mistake in a file.
      properties:
        file:
          description: The path of the file within the directory.
          type: string
        line:
          description: From 1.
          format: uint
          minimum: 0
          type: integer
        message:
          description: The problem, and how to fix it.
          type: string
      required:
      - file
      - line
      - message
      type: object
    Fleet:
      description: The stateless nodes that have recently probed a member. Anybody can send such a report, so it never changes the cluster's health.
      properties:
        nodes:
          description: Number of nodes.
          format: uint64
          minimum: 0
          type: integer
        outliers:
          description: One line for each node that needs attention, for at most ten.
          items:
            type: string
          type: array
        percent_from_peers:
          description: Percentage of the fetched bytes that came from peers, since each node's start. Absent before the first byte.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        versions:
          additionalProperties:
            format: uint64
            minimum: 0
            type: integer
          description: Number of nodes with each version.
          type: object
      required:
      - nodes
      - versions
      - outliers
      type: object
    ForgetSource:
      additionalProperties: false
      description: Removes a source with its report.
      properties:
        name:
          description: Its name.
          type: string
      required:
      - name
      type: object
    Gap:
      description: Events that are deleted, because they were too old or needed too much space.
      properties:
        cursor:
          description: Cursor of the last one. The next event is the oldest that can be read.
          format: uint64
          minimum: 0
          type: integer
        events:
          description: Number of these events.
          format: uint64
          minimum: 0
          type: integer
      required:
      - cursor
      - events
      type: object
    GetActivity:
      additionalProperties: false
      description: Asks for 100 events of a namespace, newest first.
      properties:
        cursor:
          description: '`next` of the page before.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        event:
          description: Only this kind, like `push`; empty for all.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
        text:
          description: Only events whose author or text contains this, in any letter case.
          type: string
      required:
      - namespace
      type: object
    GetAuditMarks:
      additionalProperties: false
      description: Asks for the last known line of each audit log.
      type: object
    GetCaller:
      additionalProperties: false
      description: Asks for the name under which rules know the caller.
      type: object
    GetChart:
      additionalProperties: false
      description: Asks for the README and the default values of a Helm chart.
      properties:
        image:
          description: The chart, like `charts/api:1.2.0`.
          type: string
      required:
      - image
      type: object
    GetCollection:
      additionalProperties: false
      description: Asks for the mode, delays and queues of garbage collection.
      type: object
    GetDescription:
      additionalProperties: false
      description: Asks for the description of a repository.
      properties:
        repository:
          description: Name of the repository.
          type: string
      required:
      - repository
      type: object
    GetEvents:
      additionalProperties: false
      description: Asks for stored events, at most 1,000 at a time.
      properties:
        before:
          description: With `newest_first`, only events with a lower cursor are returned.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        newest_first:
          description: Begins with the newest event, and goes back to `since`. For older ones, send the answer's `cursor` as `before`.
          type: boolean
        repository:
          description: Pattern of repository names, like `team/**`; `None` for all.
          type:
          - string
          - 'null'
        since:
          description: |-
            Cursor of the last event that the reader has, a time in UTC like `2026-01-31T08:00`, or an age like `1h`. `None`: the
            oldest stored event is the first.
          type:
          - string
          - 'null'
      type: object
    GetNamespace:
      additionalProperties: false
      description: Asks for the document of a namespace, and for what the policy says about it.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
      required:
      - namespace
      type: object
    GetOverview:
      additionalProperties: false
      description: 'Asks for the overview: of the registry for admins and auditors, and for others of the namespaces that they own.'
      type: object
    GetOwnAccess:
      additionalProperties: false
      description: Asks for the caller's own groups and rights.
      type: object
    GetPolicy:
      additionalProperties: false
      description: Asks for the policy.
      type: object
    GetPolicyHistory:
      additionalProperties: false
      description: Asks for the last 20 versions of the policy, newest first.
      properties:
        text_of:
          default: null
          description: The version whose text is wanted.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
      type: object
    GetProxy:
      additionalProperties: false
      description: Asks for the state of the pull-through cache.
      type: object
    GetReplication:
      additionalProperties: false
      description: Asks for the state of all rules.
      type: object
    GetRetention:
      additionalProperties: false
      description: Asks for the state of retention.
      type: object
    GetStatus:
      additionalProperties: false
      description: Asks for the state of a node and its cluster.
      properties:
        hash:
          default: false
          description: Also hash the node's whole state, which reads all of it.
          type: boolean
      type: object
    GetStorage:
      additionalProperties: false
      description: |-
        Asks for the storage breakdown. A node reuses a recent one. In a large registry, computing a new one can take a minute: ask
        again while the answer is `Storage::pending`.
      properties:
        compare:
          default: false
          description: Also list the whole store, and name what the breakdown does not explain. That takes one request for every 1,000 objects.
          type: boolean
        namespace:
          default: ''
          description: List the repositories of this namespace, in place of the namespaces.
          type: string
      type: object
    GetTrash:
      additionalProperties: false
      description: Asks for the deleted manifests and tags of a repository that can be restored.
      properties:
        repository:
          description: Name of the repository.
          type: string
      required:
      - repository
      type: object
    GetUsage:
      additionalProperties: false
      description: Asks for the usage of a namespace and of its parts.
      properties:
        path:
          default: ''
          description: The namespace; empty for the whole registry.
          type: string
      type: object
    Grouping:
      description: The subject of a row.
      oneOf:
      - const: image
        description: One platform of an image in one repository.
        type: string
      - const: cve
        description: The id of a vulnerability.
        type: string
      - const: package
        description: The name of a package.
        type: string
    HarborFormat:
      description: The payload formats of Harbor's webhooks.
      oneOf:
      - const: default
        description: Events like `PUSH_ARTIFACT`.
        type: string
      - const: cloudevents
        description: Events like `harbor.artifact.pushed`.
        type: string
    Health:
      description: The cluster, its backups and its other sites.
      properties:
        backups:
          $ref: '#/components/schemas/Backups'
          description: The copies of its data.
        replication:
          $ref: '#/components/schemas/Replication'
          description: As in `flotillactl replication status`.
        status:
          $ref: '#/components/schemas/Status'
          description: As in `flotillactl status`.
      required:
      - status
      - backups
      - replication
      type: object
    ImportRobot:
      additionalProperties: false
      description: |-
        Creates or updates a robot with the name and the secret that it has at Harbor. The answer is false, and nothing changes, if a
        robot of this name has got its secret here.
      properties:
        allow:
          description: Its rights, like `pay/**:pull,push`.
          items:
            type: string
          type: array
        dry_run:
          description: Only check it. The answer is then true only if the import would change something.
          type: boolean
        expires:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: End of its secret; `None` if that has no end. `robots.maxlife` of the policy shortens it.
        hash:
          $ref: '#/components/schemas/Password'
          description: The column `secret` of Harbor's table `robot`.
        name:
          description: The name with which it logs in, like `robot$pay+ci`.
          type: string
        namespace:
          description: |-
            The namespace of its project, whose owners can then manage it. It can have no rights elsewhere. `None` for a system
            robot, which only operators and admins manage.
          type:
          - string
          - 'null'
        salt:
          $ref: '#/components/schemas/Password'
          description: The column `salt`.
      required:
      - name
      - allow
      - hash
      - salt
      type: object
    ImportUsers:
      additionalProperties: false
      description: |-
        Turns the users of a password file into local users with the same passwords. Existing local users are not changed, except
        that a hash from Harbor replaces an earlier one from Harbor.
      properties:
        dry_run:
          default: false
          description: Report the result without changing anything.
          type: boolean
        force:
          default: false
          description: Also import names that belong to somebody else in the node's password file, in LDAP or in OpenID Connect.
          type: boolean
        htpasswd:
          $ref: '#/components/schemas/Password'
          default: ''
          description: |-
            The content of a file that `htpasswd -B` has written. A line can also have a hash from Harbor, as a PHC string like
            `$pbkdf2-sha256$i=4096$SALT$HASH`.
      type: object
    ImportedUsers:
      description: The result of an import.
      properties:
        existing:
          default: []
          description: The names that were local users already.
          items:
            type: string
          type: array
        imported:
          default: []
          description: The names of the new local users.
          items:
            type: string
          type: array
        skipped:
          default: []
          description: The reason for each other line that was not imported.
          items:
            type: string
          type: array
      type: object
    Inspect:
      additionalProperties: false
      description: Asks for the description of an image.
      properties:
        image:
          description: The image, like `team/app:v1`.
          type: string
        platform:
          description: Digest of the manifest of an index to describe; `None` for its first platform.
          type:
          - string
          - 'null'
      required:
      - image
      type: object
    KeptLayer:
      description: A layer of a purged image that something else still holds. It can still be pulled there.
      properties:
        bytes:
          default: 0
          description: Its size.
          format: uint64
          minimum: 0
          type: integer
        digest:
          default: ''
          description: Its digest.
          type: string
        holders:
          $ref: '#/components/schemas/Names'
          default:
            count: 0
            first: []
          description: The images that hold it.
        more_holders:
          default: false
          description: True if there may be holders that were not found or counted.
          type: boolean
      type: object
    KeptManifest:
      description: A platform or attachment of a purged image that something else holds.
      properties:
        image:
          description: '`REPOSITORY@DIGEST`.'
          type: string
        lost_tags:
          description: Its tags that are named after a purged image. They move to the trash.
          items:
            type: string
          type: array
        reason:
          description: The reason, for people.
          type: string
      required:
      - image
      - reason
      - lost_tags
      type: object
    LastDrill:
      description: The result of the last `flotilla restore --drill` of one store.
      properties:
        has_passed:
          description: True if it restored the metadata, and found nothing missing.
          type: boolean
        is_second_store:
          description: True for the second store, false for the first.
          type: boolean
        wall:
          description: Time at which it ended, in Unix milliseconds.
          format: uint64
          minimum: 0
          type: integer
      required:
      - is_second_store
      - wall
      - has_passed
      type: object
    Link:
      description: A link of a repository to a blob.
      properties:
        lease_ms:
          description: Remaining lease of an unreferenced link, in milliseconds; 0 if it can be collected.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        manifests:
          description: Digests of these manifests; the list can be incomplete.
          items:
            type: string
          type: array
        references:
          description: Number of manifests that reference the blob.
          format: uint64
          minimum: 0
          type: integer
      required:
      - references
      - manifests
      type: object
    ListAccess:
      additionalProperties: false
      description: Asks for everybody who can reach a repository.
      properties:
        repository:
          default: ''
          description: Name of the repository. It need not exist.
          type: string
      type: object
    ListAccounts:
      additionalProperties: false
      description: Asks for accounts.
      properties:
        text:
          default: ''
          description: Only those whose name or display name contains this text, in any letter case.
          type: string
      type: object
    ListBrokenImages:
      additionalProperties: false
      description: Asks for a page of the images that need a suspect blob.
      properties:
        cursor:
          default: ''
          description: '`next` of the page before; empty for the first.'
          type: string
      type: object
    ListDeletedRepositories:
      additionalProperties: false
      description: Asks for the first 10,000 repositories in the trash.
      properties:
        name:
          description: Only those of this name, the last one first.
          type:
          - string
          - 'null'
      type: object
    ListDifferences:
      additionalProperties: false
      description: Asks for all items of a rule that fail, are held, or are reported.
      properties:
        rule:
          description: Name of the rule.
          type: string
      required:
      - rule
      type: object
    ListExpiringRobots:
      additionalProperties: false
      description: Asks for a warning about each of the caller's robots that is in use, and whose secret expires soon or has expired.
      type: object
    ListImages:
      additionalProperties: false
      description: Asks for the tags of a repository.
      properties:
        page:
          $ref: '#/components/schemas/Page'
          default:
            cursor: ''
            order: pushed
            text: ''
          description: The page.
        repository:
          default: ''
          description: Name of the repository.
          type: string
        signatures:
          default: false
          description: Also list the tags under which cosign has attached something to an image.
          type: boolean
        untagged:
          default: false
          description: In place of the tags, list the manifests that have none and belong to no other manifest.
          type: boolean
      type: object
    ListLogins:
      additionalProperties: false
      description: Asks for logins.
      properties:
        text:
          default: ''
          description: Only those of callers whose name contains this text.
          type: string
      type: object
    ListMembers:
      additionalProperties: false
      description: Asks for everybody who has access to a repository of a namespace, each with the rule.
      properties:
        namespace:
          default: ''
          description: Name of the namespace.
          type: string
      type: object
    ListNamespaces:
      additionalProperties: false
      description: Asks for the names of the first 10,000 namespaces that the caller owns.
      type: object
    ListPullers:
      additionalProperties: false
      description: Asks who has pulled an image, or one of its platforms, within the last 90 days.
      properties:
        image:
          description: The image, like `team/app:v1`. It may be in the trash. After a purge, name it by its whole digest.
          type: string
      required:
      - image
      type: object
    ListRemotes:
      additionalProperties: false
      description: Asks for all upstreams and replication rules.
      type: object
    ListRepositories:
      additionalProperties: false
      description: Asks for repositories.
      properties:
        page:
          $ref: '#/components/schemas/Page'
          default:
            cursor: ''
            order: pushed
            text: ''
          description: The page.
      type: object
    ListRobots:
      additionalProperties: false
      description: Asks for all robots.
      type: object
    ListRunningImages:
      additionalProperties: false
      description: Asks for the images in the last report of a source, as `name:tag` or `name@digest`.
      properties:
        source:
          description: Name of the source.
          type: string
      required:
      - source
      type: object
    ListSources:
      additionalProperties: false
      description: Asks for the sources of reports.
      type: object
    ListUsers:
      additionalProperties: false
      description: Asks for all local users.
      type: object
    ListWebhooks:
      additionalProperties: false
      description: Asks for the webhooks of a namespace.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
      required:
      - namespace
      type: object
    LoginKind:
      description: Purpose of a login.
      oneOf:
      - const: workload
        description: For the clients of a job or a pod.
        type: string
      - const: client
        description: For the clients of a person.
        type: string
      - const: page
        description: For a person on the web page.
        type: string
    ManifestHolders:
      description: A manifest, and everything that holds it.
      properties:
        held_ms:
          description: Time for which garbage collection keeps it for a rollback or an undo, in milliseconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        kept:
          description: Without a tag, what keeps it from retention and garbage collection.
          type:
          - string
          - 'null'
        media_type:
          description: Media type.
          type: string
        parents:
          description: Indexes that list it.
          items:
            type: string
          type: array
        pulled_ms:
          description: Time since the last recorded pull, in milliseconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        pushed:
          $ref: '#/components/schemas/Change'
          description: First push.
        referrers:
          description: Digests of its referrers. They do not hold this manifest.
          items:
            type: string
          type: array
        review_ms:
          description: 'Set if the manifest lost an index or subject that held it: time until it is checked for deletion, in milliseconds.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        runs:
          description: Some of the sources that report it as running.
          items:
            type: string
          type: array
        subject:
          description: Digest of its subject.
          type:
          - string
          - 'null'
        subject_there:
          description: True if the subject exists. It holds this manifest if it is held itself.
          type: boolean
        tags:
          description: Tags that point to it.
          items:
            $ref: '#/components/schemas/TagHolder'
          type: array
        untagged_left_ms:
          description: Time until an untagged manifest is checked for deletion, in milliseconds; `None` if it is kept.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        untagged_ms:
          description: Time for which it has had no tag, in milliseconds; `None` if it has tags or is held otherwise.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        unused_ms:
          description: 'Set if the manifest is cached from an upstream: time since it was last pulled, in milliseconds.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
      required:
      - media_type
      - pushed
      - tags
      - parents
      - subject_there
      - referrers
      type: object
    Member:
      description: A member of the cluster.
      properties:
        address:
          description: Cluster address.
          type: string
        certificate_expiry:
          description: Expiry of its certificate for the cluster port, in Unix seconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        clock_ahead_ms:
          description: Milliseconds by which its clock is ahead of the cluster's time; negative if it is behind.
          format: int64
          type:
          - integer
          - 'null'
        disk_free:
          description: Free bytes of the disk with its data directory.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        disk_id:
          description: ID of the data directory.
          type: string
        disk_size:
          description: Size of this disk in bytes.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        feature_level:
          description: Highest feature level that its version supports.
          format: uint32
          minimum: 0
          type:
          - integer
          - 'null'
        id:
          description: Node ID.
          format: uint64
          minimum: 0
          type: integer
        lag:
          description: Number of committed log entries that it has not applied yet.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        name:
          description: Human-readable name.
          type: string
        problem:
          description: Reason why it does not serve clients, or why their pushes are not safe.
          type:
          - string
          - 'null'
        role:
          description: '`leader`, `follower`, `learner` or `candidate`. This and the following fields are `None` if they are unknown.'
          type:
          - string
          - 'null'
        round_trip_ms:
          description: Time that it takes to answer this node, in milliseconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        silent_ms:
          description: Time since its last answer in milliseconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        sync_ms:
          description: Time that its disk takes for a synced write, in milliseconds.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        version:
          description: Version of its program.
          type:
          - string
          - 'null'
        voter:
          description: True for voters, false for learners.
          type: boolean
        zone:
          description: Its `cluster.zone`.
          type:
          - string
          - 'null'
      required:
      - id
      - name
      - address
      - disk_id
      - voter
      type: object
    Mistake:
      description: A mistake in a document.
      properties:
        fix:
          description: Suggestion to fix it.
          type: string
        place:
          description: Its place, like `rule 2`.
          type: string
        problem:
          description: Description of the problem.
          type: string
      required:
      - place
      - problem
      - fix
      type: object
    Moment:
      description: A moment in the history of the cluster.
      properties:
        index:
          description: Index of the last log entry.
          format: uint64
          minimum: 0
          type: integer
        wall:
          description: Time of the proposing node in Unix milliseconds.
          format: uint64
          minimum: 0
          type: integer
      required:
      - index
      - wall
      type: object
    Names:
      description: The beginning of a list.
      properties:
        count:
          default: 0
          description: Length of the whole list.
          format: uint64
          minimum: 0
          type: integer
        first:
          default: []
          description: The first 100 names.
          items:
            type: string
          type: array
      type: object
    NamespaceChange:
      description: The effects of one of these requests, in words.
      properties:
        changes:
          description: One line for each thing that is added (`+`) or removed (`-`).
          items:
            type: string
          type: array
        plan:
          description: An opaque ID of these changes and warnings. After a dry run, send it as the `plan` of the request.
          type:
          - string
          - 'null'
        warnings:
          description: Rights and settings that stay, although the admin may expect them to end.
          items:
            type: string
          type: array
      required:
      - changes
      - warnings
      type: object
    NamespaceRow:
      description: A namespace with its owners.
      properties:
        owners:
          description: The users and `@groups` whom the policy or an admin has named.
          items:
            type: string
          type: array
        usage:
          $ref: '#/components/schemas/NamespaceUsage'
          description: Its name and size.
      required:
      - usage
      - owners
      type: object
    NamespaceTable:
      description: One page of namespaces.
      properties:
        namespaces:
          description: Its rows.
          items:
            $ref: '#/components/schemas/NamespaceRow'
          type: array
        next:
          description: The cursor of the next page, if there is one.
          type:
          - string
          - 'null'
      required:
      - namespaces
      type: object
    NamespaceUsage:
      description: The size of a namespace.
      properties:
        growth:
          description: Their change in the last seven days.
          format: int64
          type: integer
        name:
          description: Its name.
          type: string
        quota:
          description: Their limit.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        used:
          description: Bytes that its images use.
          format: uint64
          minimum: 0
          type: integer
      required:
      - name
      - used
      - growth
      type: object
    Object:
      description: An object of the store.
      properties:
        age_ms:
          description: Time since the object entered this state, in milliseconds, if it is recorded.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        left_ms:
          description: Time until the next step is due, in milliseconds; 0 means now.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        list:
          description: ID of the segment list, the same as that of the session that wrote it.
          type:
          - string
          - 'null'
        state:
          description: |-
            `unknown`, `upload` (of an open session), `blob`, `condemned`, `garbage`, `deleting`, or `recorded` if the queues are too
            long to find the exact state.
          type: string
      required:
      - state
      type: object
    Outcome:
      enum:
      - passes
      - warns
      - blocks
      type: string
    Overview:
      description: The overview.
      properties:
        days:
          description: The last 90 days as far as they are recorded, oldest first.
          items:
            $ref: '#/components/schemas/Day'
          type: array
        growing:
          description: The five that have grown most.
          items:
            $ref: '#/components/schemas/NamespaceUsage'
          type: array
        health:
          anyOf:
          - $ref: '#/components/schemas/Health'
          - type: 'null'
          description: Only for admins and auditors.
        largest:
          description: The five largest namespaces.
          items:
            $ref: '#/components/schemas/NamespaceUsage'
          type: array
        nearly_full:
          description: Up to five whose quota is at least 90 % full, the fullest first.
          items:
            $ref: '#/components/schemas/NamespaceUsage'
          type: array
        security:
          $ref: '#/components/schemas/Security'
          description: Findings and blocked images.
      required:
      - security
      - days
      - largest
      - growing
      - nearly_full
      type: object
    OwnAccess:
      description: The caller, as the rules see it.
      properties:
        contact:
          description: The contact of the registry.
          type:
          - string
          - 'null'
        groups:
          description: Its groups, without `@`.
          items:
            type: string
          type: array
        more:
          description: Number of further entries.
          format: uint
          minimum: 0
          type: integer
        name:
          description: Its name in rules; absent without a login.
          type:
          - string
          - 'null'
        rights:
          description: At most 1,000 entries, by pattern.
          items:
            $ref: '#/components/schemas/OwnRights'
          type: array
        role:
          description: '`admin` or `auditor`, if it has a role.'
          type:
          - string
          - 'null'
      required:
      - groups
      - rights
      - more
      type: object
    OwnRights:
      description: The rights on some repositories, from one source.
      properties:
        contact:
          description: The contact of the namespace.
          type:
          - string
          - 'null'
        repositories:
          description: A pattern, like `pay/**`.
          type: string
        rights:
          description: Like `pull` and `push`.
          items:
            type: string
          type: array
        source:
          description: The rule, its group and its limit to tags, in words.
          type: string
      required:
      - repositories
      - rights
      - source
      type: object
    OwnerLimits:
      description: The key `owners` of the policy.
      properties:
        exceptions:
          description: True if their exceptions for findings also apply to the trust rules of the policy.
          type: boolean
        public:
          description: True if owners may allow anonymous pulls.
          type: boolean
        webhooks:
          description: The hosts that their webhooks may reach.
          items:
            type: string
          type: array
      required:
      - public
      - exceptions
      - webhooks
      type: object
    Page:
      additionalProperties: false
      description: The wanted page of a list. It has at most 100 items.
      properties:
        cursor:
          default: ''
          description: The value `next` of the page before; empty for the first page.
          type: string
        order:
          $ref: '#/components/schemas/Order'
          default: pushed
          description: Order of the list.
        text:
          default: ''
          description: Only names that contain this text.
          type: string
      type: object
    Password:
      description: A password, which is never printed.
      type: string
    Place:
      description: The kinds of places in which purged content can remain.
      oneOf:
      - const: registry
        description: Clients can still pull it, because something else holds it.
        type: string
      - const: first_store
        description: The first store has objects that no client can pull.
        type: string
      - const: second_store
        description: The second store has copies.
        type: string
      - const: old_versions
        description: A bucket keeps old versions of deleted objects, or may do so.
        type: string
      - const: blob_cache
        description: The blob cache of a member or a stateless node.
        type: string
      - const: metadata_backup
        description: A metadata backup does not have the purge yet, so a restore from it would serve the image.
        type: string
      - const: other_site
        description: A replica, a replication target or source, or an upstream.
        type: string
      - const: adopted_storage
        description: The storage of registry:2, during its adoption.
        type: string
    Plan:
      description: Effect of a document.
      properties:
        blocks:
          anyOf:
          - $ref: '#/components/schemas/Blocks'
          - type: 'null'
          description: Images that its trust rules block anew; `None` if these rules do not change.
        changes:
          description: Rules and members of groups that come (`+ …`) and go (`- …`).
          items:
            type: string
          type: array
        is_new:
          description: True if the document would become a new version; in the answer to `ApplyPolicy`, if it did.
          type: boolean
        mistakes:
          description: Reasons why it cannot be applied.
          items:
            $ref: '#/components/schemas/Mistake'
          type: array
        removals:
          anyOf:
          - $ref: '#/components/schemas/Removals'
          - type: 'null'
          description: Tags that its retention rules remove; `None` if it has no such rules.
        version:
          description: The version in force.
          format: uint64
          minimum: 0
          type: integer
        warnings:
          description: Parts that are valid, but probably not meant.
          items:
            type: string
          type: array
      required:
      - version
      - is_new
      - changes
      - warnings
      - mistakes
      type: object
    PlanConfiguration:
      additionalProperties: false
      description: Asks how the registry differs from a directory of files.
      properties:
        files:
          additionalProperties:
            type: string
          description: The text of each file, by its path within the directory, like `teams/pay.yml`.
          type: object
        prune:
          default: false
          description: Remove what exists only in the registry.
          type: boolean
        secrets:
          additionalProperties:
            $ref: '#/components/schemas/Password'
          default: {}
          description: Secret values by names like `webhooks/pay/deploy/url`. Those that are left out stay as they are. Only admins may send any.
          type: object
      required:
      - files
      type: object
    PlanNamespace:
      additionalProperties: false
      description: Asks what a document would change in a namespace.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
        new_accounts:
          description: Users and `robot:NAME` accounts that the caller is about to create. The plan does not warn that they are unknown.
          items:
            type: string
          type: array
        text:
          description: The document as YAML or JSON.
          type: string
      required:
      - namespace
      - text
      type: object
    PlanPolicy:
      additionalProperties: false
      description: Asks what a document would change.
      properties:
        new_accounts:
          description: Users and `robot:NAME` accounts that the caller is about to create. The plan does not warn that they are unknown.
          items:
            type: string
          type: array
        text:
          description: The document.
          type: string
      required:
      - text
      type: object
    PlanReplication:
      additionalProperties: false
      description: Asks what a rule would copy now. It reads both registries, and changes neither.
      properties:
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: The password for `username` in `settings`, as for `SetRemote`.
        rule:
          description: Name of an existing rule. Give either this or `settings`.
          type:
          - string
          - 'null'
        settings:
          additionalProperties: true
          description: A new or changed rule, as for `SetRemote`. It is not stored.
          type:
          - object
          - 'null'
      type: object
    PlanTag:
      additionalProperties: false
      description: Asks for the state that an image would have under the trust rules of a repository, before a promotion or a rollback.
      properties:
        from:
          description: The image, like `dev/api:v1` or `dev/api@sha256:…`.
          type: string
        to:
          description: Repository and tag, like `prod/api:v1`.
          type: string
      required:
      - from
      - to
      type: object
    PlanTakeover:
      additionalProperties: false
      description: Asks what this site's retention would remove if it became the home of a rule's repositories.
      properties:
        rule:
          description: Name of the rule, or the id of its pairing.
          type: string
      required:
      - rule
      type: object
    PlannedCopy:
      description: A tag or an untagged image that a rule would copy.
      properties:
        bytes:
          description: Its size, without what the target has or an earlier copy brings.
          format: uint64
          minimum: 0
          type: integer
        name:
          description: Its name at the target.
          type: string
      required:
      - name
      - bytes
      type: object
    Policy:
      description: The policy in force.
      properties:
        applied:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time of the last change.
        managed_in:
          default: null
          description: 'Set if `flotillactl config apply` manages it: the place of its file. The next apply discards other changes.'
          type:
          - string
          - 'null'
        text:
          description: The document.
          type: string
        version:
          description: Number of changes so far. At 0, the text has the rules of the node's configuration.
          format: uint64
          minimum: 0
          type: integer
      required:
      - version
      - text
      type: object
    PolicyVersion:
      description: One version of the policy.
      properties:
        applied:
          $ref: '#/components/schemas/Time'
          description: The time at which it was applied.
        by:
          description: The account that has applied it, if that is known.
          type:
          - string
          - 'null'
        text:
          description: Only for the version `text_of`.
          type:
          - string
          - 'null'
        version:
          description: Its number.
          format: uint64
          minimum: 0
          type: integer
      required:
      - version
      - applied
      type: object
    ProblemSeverity:
      description: Urgency of a problem. The most urgent one sorts first.
      oneOf:
      - const: critical
        description: Clients are refused, or data or access is at risk.
        type: string
      - const: warning
        description: Clients are served, but an operator has to act.
        type: string
    Puller:
      description: An account that has pulled an image.
      properties:
        account:
          description: Its name, like `ann` or `robot:pay/ci`; `$anonymous` for all clients without a login.
          type: string
        at:
          $ref: '#/components/schemas/Time'
          description: Its last recorded pull. The actual last one can be up to an hour later.
      required:
      - account
      - at
      type: object
    Pullers:
      description: The accounts that have downloaded the manifest of an image.
      properties:
        count:
          description: Number of all.
          format: uint64
          minimum: 0
          type: integer
        digest:
          description: The digest of the image.
          type: string
        pullers:
          description: The latest 10,000, newest first.
          items:
            $ref: '#/components/schemas/Puller'
          type: array
      required:
      - digest
      - pullers
      - count
      type: object
    Purge:
      description: The effects of a purge, or those that it would have.
      properties:
        bytes:
          default: 0
          description: Bytes that are freed in the store.
          format: uint64
          minimum: 0
          type: integer
        complete:
          default: false
          description: True if the purge has run, and `remaining` is empty.
          type: boolean
        deleted_until:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          default: null
          description: For `EmptyTrash`, the time of the last deletion that it covers.
        image:
          default: null
          description: For `PurgeImage`, the image as `REPOSITORY@DIGEST`, or only the digest if it is purged everywhere.
          type:
          - string
          - 'null'
        kept_layers:
          default: []
          description: Layers of the image that stay.
          items:
            $ref: '#/components/schemas/KeptLayer'
          type: array
        kept_manifests:
          default: []
          description: Platforms and attachments of the image that stay.
          items:
            $ref: '#/components/schemas/KeptManifest'
          type: array
        last_purge:
          default: null
          description: For `PurgeSecondStore`, an opaque token for the last purge that it covers.
          type:
          - string
          - 'null'
        layers:
          default: []
          description: For `PurgeImage`, all layers and configurations that go.
          items:
            $ref: '#/components/schemas/PurgedLayer'
          type: array
        lost:
          $ref: '#/components/schemas/Names'
          default:
            count: 0
            first: []
          description: Images, tags and repositories that can no longer be undeleted.
        manifests:
          default: []
          description: For `PurgeImage`, all manifests that go.
          items:
            $ref: '#/components/schemas/PurgedManifest'
          type: array
        more:
          default: false
          description: True if the trash has more than one request handles. Send it again for the rest.
          type: boolean
        notes:
          default: []
          description: The effect on point-in-time restores, and the copies that the cluster cannot know of.
          items:
            type: string
          type: array
        plan:
          default: null
          description: For `PurgeImage`, an opaque token for the manifests, tags and layers that go.
          type:
          - string
          - 'null'
        remaining:
          default: []
          description: The places that still have some of the content. In a dry run, those that would.
          items:
            $ref: '#/components/schemas/PurgeRemainder'
          type: array
        running:
          $ref: '#/components/schemas/Names'
          default:
            count: 0
            first: []
          description: Items that stay in the trash, because they are running.
        waiting_bytes:
          default: 0
          description: |-
            The part of `bytes` that a push in progress may need. It cannot be pulled, and is freed a minute after the last push to its
            repository, unless that push uses it. Always 0 in a dry run.
          format: uint64
          minimum: 0
          type: integer
      type: object
    PurgeImage:
      additionalProperties: false
      description: |-
        Deletes an image permanently, also if it is in the trash or was collected, with its platforms, attachments and layers. Those that
        something else holds stay.
      properties:
        dry_run:
          default: false
          description: Change nothing.
          type: boolean
        everywhere:
          description: Purge the digest in every repository, even with immutable tags, and in the second store. The images that contain it go, too.
          type: boolean
        image:
          default: ''
          description: |-
            `REPOSITORY:TAG` or `REPOSITORY@DIGEST`. With `everywhere`, also the digest of an image or a layer alone. After a dry run,
            send its `Purge::image`: the tag may have moved.
          type: string
        plan:
          description: The `Purge::plan` of a dry run. The request is refused if it would remove anything else.
          type:
          - string
          - 'null'
        reason:
          description: The reason, for the audit log. `everywhere` needs one, except in a dry run.
          type:
          - string
          - 'null'
      type: object
    PurgeProxy:
      additionalProperties: false
      description: Removes images from the pull-through cache.
      properties:
        force:
          description: Also if images are reported as running. The upstream may no longer have them.
          type: boolean
        name:
          description: Name of an upstream or an image; `None` for all.
          type:
          - string
          - 'null'
      type: object
    PurgeRemainder:
      description: Purged content that still exists somewhere.
      properties:
        detail:
          description: The exact place and the next step, for people.
          type: string
        keys:
          description: The keys of the objects, if the place is a store and has at most 1,000 of them.
          items:
            type: string
          type: array
        place:
          $ref: '#/components/schemas/Place'
          description: The kind of place.
        until:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: The time by which it goes by itself, if that is known.
      required:
      - place
      - detail
      - keys
      type: object
    PurgeRepository:
      additionalProperties: false
      description: Deletes a repository for good. If no repository has the name, it removes those of this name from the trash.
      properties:
        force:
          description: Also if its images are reported as running.
          type: boolean
        name:
          description: Its name.
          type: string
      required:
      - name
      type: object
    Purged:
      description: Response to `PurgeProxy`.
      properties:
        bytes:
          description: Their size in bytes.
          format: uint64
          minimum: 0
          type: integer
        repositories:
          description: Number of removed repositories.
          format: uint64
          minimum: 0
          type: integer
      required:
      - repositories
      - bytes
      type: object
    PurgedLayer:
      description: A layer or configuration that a purge removes.
      properties:
        bytes:
          description: Bytes that its copies use in the first store; 0 if it was collected or purged before.
          format: uint64
          minimum: 0
          type: integer
        digest:
          description: Its digest.
          type: string
      required:
      - digest
      - bytes
      type: object
    PurgedManifest:
      description: A manifest that a purge removes.
      properties:
        deleted:
          description: True if it is in the trash, or its repository is.
          type: boolean
        image:
          description: '`REPOSITORY@DIGEST`.'
          type: string
        pushed:
          $ref: '#/components/schemas/Time'
          description: Time of its first push to the repository.
        tags:
          $ref: '#/components/schemas/Names'
          description: Its tags, including deleted ones.
      required:
      - image
      - tags
      - pushed
      - deleted
      type: object
    ReceivedSecret:
      description: A secret of a robot that a person has received.
      properties:
        allow:
          description: Its rights.
          items:
            type: string
          type: array
        expired:
          description: True if it no longer works.
          type: boolean
        expires:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Its end; `None` if it has none, or has ended.
        is_former:
          description: True if the robot has a newer secret.
          type: boolean
        received:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time at which the person got it; `None` if only the robot's creator was recorded.
        robot:
          description: Full name of the robot.
          type: string
      required:
      - robot
      - allow
      - is_former
      - expired
      type: object
    ReleaseName:
      additionalProperties: false
      description: Frees a name for another account. The answer is the number of released names.
      properties:
        name:
          default: ''
          description: The name, or `SOURCE:*` for the names of all accounts of a source that are not blocked.
          type: string
      type: object
    Remedy:
      description: An action that solves a problem. Commands run on a node in `nodes`, or else on the node that has shown the problem.
      oneOf:
      - const: decide
        description: A person has to choose among the remedies that follow, because each can give up data. A script must stop here.
        type: string
      - const: start-nodes
        description: Start the nodes that are down.
        type: string
      - const: free-disk-space
        description: Free up space on the disk of the data directory.
        type: string
      - const: fix-first-store
        description: 'Make the first store work again: start or mount it, free up space, or correct its permissions.'
        type: string
      - const: fix-second-store
        description: The same for the second store.
        type: string
      - const: push-broken-images
        description: Push the images that `flotillactl broken` lists.
        type: string
      - const: verify-and-drill
        description: Run `flotillactl verify --hash`, and then repeat the drill.
        type: string
      - const: resume-gc
        description: Check why garbage collection is paused, and run `flotillactl gc resume`.
        type: string
      - const: purge
        description: Run `flotillactl gc purge`, which also empties the trash. Otherwise, wait for garbage collection.
        type: string
      - const: switch-store
        description: Run `flotillactl store switch --accept-loss`.
        type: string
      - const: replace-store
        description: Run `flotillactl store replace --accept-loss`.
        type: string
      - const: take-store
        description: Run `flotillactl store take`.
        type: string
      - const: yield-store
        description: Run `flotillactl store yield`.
        type: string
      - const: repair-disk
        description: Stop the node, and run `flotilla repair --accept-loss`.
        type: string
      - const: recover
        description: Stop all nodes, and run `flotilla recover --accept-loss` on the one with the latest log entry.
        type: string
      - const: keep-disks
        description: The same with `--ignore-archive`.
        type: string
      - const: restore-second-store
        description: Stop all nodes, and run `flotilla restore --second --set-aside`.
        type: string
      - const: restore-in-place
        description: Stop all nodes, put the surviving store in `storage`, remove `backup.store`, and run `flotilla restore`.
        type: string
      - const: confirm-loss
        description: Push the latest images again, and remove the folder `damaged` from the data directory.
        type: string
      - const: unknown
        description: A remedy of a later version.
        type: string
    Remote:
      description: An upstream or a replication rule.
      properties:
        kind:
          $ref: '#/components/schemas/RemoteKind'
          description: Its kind.
        name:
          description: Its name.
          type: string
        settings:
          additionalProperties: true
          description: Null if it is in the configuration file of the node, and can only be changed there.
          type:
          - object
          - 'null'
      required:
      - kind
      - name
      type: object
    RemoteKind:
      description: The purpose of a connection to another registry.
      oneOf:
      - const: upstream
        description: An upstream of the pull-through cache.
        type: string
      - const: replication
        description: A replication rule.
        type: string
    Removal:
      description: A tag or an untagged image that goes.
      properties:
        at:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time at which it goes, if that is later and known.
        digest:
          description: Digest of its image.
          type: string
        kept:
          description: The reason why it stays, whatever the rule says.
          type:
          - string
          - 'null'
        namespace:
          description: The namespace whose document has the rule; `None` for the policy.
          type:
          - string
          - 'null'
        pulled:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Last recorded pull.
        repository:
          description: Name of its repository.
          type: string
        rule:
          description: Number of the retention rule that names it, from 1. Of several, the one that has kept it longest.
          format: uint
          minimum: 0
          type: integer
        tag:
          description: Its name; empty for an untagged image.
          type: string
      required:
      - repository
      - tag
      - digest
      - rule
      type: object
    Removals:
      description: Effect of retention rules on the present content.
      properties:
        all_tags:
          default: 0
          description: Number of all tags, without those of cached repositories.
          format: uint64
          minimum: 0
          type: integer
        bytes:
          default: 0
          description: Bytes by which the usage falls, without those of signatures.
          format: uint64
          minimum: 0
          type: integer
        emptied:
          default: []
          description: The first 1,000 repositories that lose their last tag now.
          items:
            type: string
          type: array
        emptied_later:
          default: []
          description: The same for later.
          items:
            type: string
          type: array
        later:
          default: 0
          description: Number of tags and untagged images that go later, unless they are pushed or pulled.
          format: uint64
          minimum: 0
          type: integer
        listed:
          default: []
          description: The first 20,000 tags that go now.
          items:
            $ref: '#/components/schemas/Removal'
          type: array
        listed_later:
          default: []
          description: The first 1,000 that go later.
          items:
            $ref: '#/components/schemas/Removal'
          type: array
        listed_running:
          default: []
          description: The first 1,000 that stay only while they run.
          items:
            $ref: '#/components/schemas/Removal'
          type: array
        listed_untagged:
          default: []
          description: The first 20,000 of them.
          items:
            $ref: '#/components/schemas/Removal'
          type: array
        needs_number:
          default: false
          description: True if the document is only applied with `number`.
          type: boolean
        number:
          default: null
          description: The number that confirms the rules, if they need that. The breaker does not count the removals of confirmed rules.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        recently_pulled:
          default: 0
          description: Number of the tags and images that go now, although they were pulled within two days.
          format: uint64
          minimum: 0
          type: integer
        tags:
          default: 0
          description: Number of tags that go now.
          format: uint64
          minimum: 0
          type: integer
        untagged:
          default: 0
          description: Number of untagged images that go now.
          format: uint64
          minimum: 0
          type: integer
      type: object
    RemoveUser:
      additionalProperties: false
      description: Removes a local user. The name stays blocked until it is released, so that nobody inherits its permissions by accident.
      properties:
        ends_secrets:
          default: false
          description: Also revoke the robot secrets that the user has received.
          type: boolean
        name:
          default: ''
          description: The user.
          type: string
      type: object
    RenameNamespace:
      additionalProperties: false
      description: Renames a namespace in one step, with its repositories, settings, robots, webhooks and activity.
      properties:
        dry_run:
          default: false
          description: Only report what would change.
          type: boolean
        forward:
          description: Time for which pulls of the old names still work, with the permissions of the new ones; `30d` by default.
          type:
          - string
          - 'null'
        from:
          description: The present name.
          type: string
        plan:
          description: The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
          type:
          - string
          - 'null'
        to:
          description: The new name, which must not be in use.
          type: string
      required:
      - from
      - to
      type: object
    RenameRepository:
      additionalProperties: false
      description: Renames a repository in one step, with its history, signatures and trash.
      properties:
        dry_run:
          default: false
          description: Only report what would change.
          type: boolean
        forward:
          description: Time for which pulls of the old name still work, with the permissions of the new one; `30d` by default.
          type:
          - string
          - 'null'
        from:
          description: The present name.
          type: string
        plan:
          description: The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
          type:
          - string
          - 'null'
        to:
          description: The new name, which must not be in use.
          type: string
      required:
      - from
      - to
      type: object
    Replication:
      description: The rules, by name.
      properties:
        rules:
          description: The rules.
          items:
            $ref: '#/components/schemas/ReplicationRule'
          type: array
        sites:
          default: []
          description: The role of this site towards other Flotilla clusters, also by their rules.
          items:
            $ref: '#/components/schemas/SiteRole'
          type: array
      required:
      - rules
      type: object
    ReplicationOrder:
      description: An order to a rule.
      oneOf:
      - const: pause
        description: Copy nothing.
        type: string
      - const: resume
        description: End a pause.
        type: string
      - additionalProperties: false
        description: Compare now, and try again what has failed.
        properties:
          run:
            properties:
              delete:
                description: Carry out the deletions that are stopped.
                type: boolean
              overwrite:
                description: Replace the tags that are held.
                type: boolean
            required:
            - overwrite
            - delete
            type: object
        required:
        - run
        type: object
    ReplicationPlan:
      description: The result of a dry run of a rule.
      properties:
        bytes:
          description: Size of the manifests and blobs that the target lacks for them.
          format: uint64
          minimum: 0
          type: integer
        copies:
          description: The first 10,000 copies.
          items:
            $ref: '#/components/schemas/PlannedCopy'
          type: array
        images:
          description: Number of tags and untagged images that would be copied.
          format: uint64
          minimum: 0
          type: integer
        present:
          description: Number of those that the target has already.
          format: uint64
          minimum: 0
          type: integer
        warnings:
          description: Patterns that match nothing, and differences that the rule would leave.
          items:
            type: string
          type: array
      required:
      - images
      - bytes
      - present
      - copies
      - warnings
      type: object
    RepositoryContent:
      additionalProperties: false
      description: The figures of a repository that change when something is pushed to it, as `ListImages` returns them.
      properties:
        pushed:
          $ref: '#/components/schemas/Time'
          description: Time of its last push.
        size:
          description: Its size in bytes.
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Number of its tags.
          format: uint64
          minimum: 0
          type: integer
      required:
      - tags
      - size
      - pushed
      type: object
    ResetPassword:
      additionalProperties: false
      description: Gives a local user a new password, and ends their sessions.
      properties:
        name:
          default: ''
          description: The user.
          type: string
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          default: null
          description: Without it, a random password is generated and returned.
        permanent:
          default: false
          description: The password works at once. Otherwise the user must replace it first.
          type: boolean
      type: object
    Retention:
      description: State of retention.
      properties:
        rules:
          description: Number of rules.
          format: uint
          minimum: 0
          type: integer
        runs:
          description: The recent runs, oldest first.
          items:
            $ref: '#/components/schemas/Run'
          type: array
        waits:
          description: Reason why it removes nothing now.
          type:
          - string
          - 'null'
      required:
      - rules
      - runs
      type: object
    Rollback:
      additionalProperties: false
      description: Points a tag to an earlier target.
      properties:
        from:
          description: Digest to which it must still point.
          type: string
        repository:
          description: Name of the repository.
          type: string
        tag:
          description: The tag.
          type: string
        to:
          description: Digest of its new target.
          type: string
      required:
      - repository
      - tag
      - from
      - to
      type: object
    RotateRobot:
      additionalProperties: false
      description: Gives a robot a new secret.
      properties:
        keep_previous:
          description: Revokes the present secret, and leaves the previous one as it is. For a rotation whose result was lost.
          type: boolean
        life:
          description: Life of the new secret; by default, that of the present one.
          type:
          - string
          - 'null'
        name:
          description: Its name.
          type: string
        overlap:
          description: Time for which the present secret still works; `1d` by default.
          type:
          - string
          - 'null'
        replaces:
          description: |-
            The `secret_id` of the secret to replace. The request fails if the robot has another one, so a repeated request cannot
            revoke the secret that is still in use.
          type:
          - string
          - 'null'
      required:
      - name
      type: object
    Run:
      description: Removals that are undone together.
      properties:
        began:
          $ref: '#/components/schemas/Time'
          description: Time of its first removal.
        images:
          description: Number of images that went with them, and of untagged ones.
          format: uint64
          minimum: 0
          type: integer
        namespace:
          description: The namespace whose document it has followed, too.
          type:
          - string
          - 'null'
        run:
          description: Its number.
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Number of removed tags.
          format: uint64
          minimum: 0
          type: integer
        undone:
          description: True if an operator has undone it.
          type: boolean
        until:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time at which the first of its tags that are in the trash now leaves it; `None` if none is there.
        version:
          description: Version of the policy whose rules it followed.
          format: uint64
          minimum: 0
          type: integer
      required:
      - run
      - version
      - began
      - tags
      - images
      - undone
      type: object
    ScanState:
      description: The greatest value of all platforms counts.
      enum:
      - scanned
      - endoflife
      - uncovered
      - missing
      - failed
      type: string
    SearchFindings:
      additionalProperties: false
      description: Ranks the images, vulnerabilities or packages that have findings. Those that run come first, and then the worst.
      properties:
        by:
          $ref: '#/components/schemas/Grouping'
          default: image
          description: The subject of a row.
        cursor:
          default: ''
          description: '`next` of the page before; empty for the first.'
          type: string
        fixable:
          default: false
          description: Only findings with a fixed version.
          type: boolean
        limit:
          default: null
          description: Number of rows, from 1 to 10,000. The default is 100.
          format: uint
          minimum: 0
          type:
          - integer
          - 'null'
        namespace:
          default: ''
          description: Only this repository, and those below it. Empty for all.
          type: string
        severity:
          anyOf:
          - $ref: '#/components/schemas/Severity'
          - type: 'null'
          default: null
          description: Only findings of this severity or a worse one.
        text:
          default: ''
          description: Part of an id or of a package name, in any letter case. A whole CVE id matches only itself.
          type: string
      type: object
    SecondStore:
      description: The store that has the copy.
      properties:
        all_bytes:
          description: Size of all blobs in bytes.
          format: uint64
          minimum: 0
          type: integer
        copied_bytes:
          description: Progress of the first copy in bytes.
          format: uint64
          minimum: 0
          type: integer
        is_whole:
          description: False until the first copy is complete.
          type: boolean
        lag_ms:
          description: Age of the oldest change that it lacks, in milliseconds. Absent unless it is whole and can be read.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        last:
          anyOf:
          - $ref: '#/components/schemas/Moment'
          - type: 'null'
          description: The last moment that can be restored from it.
        location:
          description: Driver and location.
          type: string
        obstacles:
          description: Reasons why the cluster cannot switch to it now.
          items:
            type: string
          type: array
      required:
      - location
      - is_whole
      - copied_bytes
      - all_bytes
      - obstacles
      type: object
    Security:
      description: Findings and blocked images. A large registry counts them only every few minutes.
      properties:
        blocked_running:
          description: Up to 20 images that are reported as running, and that a new machine could not pull.
          items:
            $ref: '#/components/schemas/BlockedImage'
          type: array
        counted:
          $ref: '#/components/schemas/Time'
          description: The time of the count.
        coverage:
          anyOf:
          - $ref: '#/components/schemas/Searched'
          - type: 'null'
          description: The images that were scanned, and those that were not. Absent if no scanner has ever run.
        findings:
          $ref: '#/components/schemas/Counts'
          description: Numbers of images by their worst finding.
        may_have_more_blocked:
          description: True if there are more, or if not all running images could be judged.
          type: boolean
      required:
      - counted
      - findings
      - blocked_running
      - may_have_more_blocked
      type: object
    SetCollection:
      additionalProperties: false
      description: Pauses or resumes garbage collection.
      properties:
        expected_since_wall:
          description: '`since_wall` of the state that the caller has seen. If the mode was set again since, nothing changes.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        mode:
          description: '`on`, `paused` or `verify`.'
          type: string
        reason:
          default: ''
          description: Reason for the mode, shown with it.
          type: string
      required:
      - mode
      type: object
    SetDescription:
      additionalProperties: false
      description: Replaces the description of a repository.
      properties:
        replaces:
          description: The version that it replaces. If there is another one, nothing changes.
          format: uint64
          minimum: 0
          type: integer
        repository:
          description: Name of the repository.
          type: string
        text:
          description: Markdown.
          type: string
      required:
      - repository
      - text
      - replaces
      type: object
    SetNamespaceQuota:
      additionalProperties: false
      description: Changes the quota of a namespace.
      properties:
        namespace:
          description: Name of the namespace.
          type: string
        quota:
          description: A size like `500GiB`, or `default`.
          type: string
      required:
      - namespace
      - quota
      type: object
    SetRemote:
      additionalProperties: false
      description: Adds or replaces an upstream or a replication rule. All nodes use it within seconds.
      properties:
        kind:
          $ref: '#/components/schemas/RemoteKind'
          description: Its kind.
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: The password for `username`, which is never shown. The present one stays if the URL, the user and the trusted hosts do.
        settings:
          additionalProperties: true
          description: The keys of an entry of `proxy.upstreams` or `replication.rules`, except for `password`, `passwordfile` and `exec`.
          type: object
      required:
      - kind
      - settings
      type: object
    Settings:
      description: The settings of a namespace.
      properties:
        applied:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time of the last one.
        document:
          description: The same as JSON.
        exists:
          description: False if it has no settings, repositories, robots or webhooks. Null from a node of release 0.4.0.
          type:
          - boolean
          - 'null'
        limits:
          $ref: '#/components/schemas/OwnerLimits'
          description: What the policy allows to owners.
        managed_in:
          default: null
          description: 'Set if `flotillactl config apply` manages it: the place of its file. The next apply discards other changes.'
          type:
          - string
          - 'null'
        namespace:
          description: Name of the namespace.
          type: string
        owners:
          default: []
          description: The users and groups whom the policy or an admin has made its owners. Its document can name further ones.
          items:
            type: string
          type: array
        policy:
          description: The rules of the policy about tags, bytes and trust that can apply here, one line each.
          items:
            type: string
          type: array
        quota:
          description: Limit of that size.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        renamed_to:
          default: null
          description: Its new name, if it was renamed and pulls of this name are still forwarded.
          type:
          - string
          - 'null'
        suspension:
          description: If it is suspended, an explanation of that.
          type:
          - string
          - 'null'
        text:
          description: The document as YAML.
          type: string
        used:
          description: Size of its images in bytes.
          format: uint64
          minimum: 0
          type: integer
        version:
          description: Number of changes of its document.
          format: uint64
          minimum: 0
          type: integer
      required:
      - namespace
      - version
      - text
      - document
      - policy
      - limits
      - used
      type: object
    ShowAccount:
      additionalProperties: false
      description: Asks for an account with its logins and secrets.
      properties:
        account:
          default: ''
          description: Its name or its id.
          type: string
      type: object
    SiteOrder:
      description: An order about the home of a rule's repositories.
      oneOf:
      - const: takeover
        description: Ask the home to hand over.
        type: string
      - const: force
        description: Become the home at once.
        type: string
      - const: forget
        description: Remove the pairing, unless this site has taken over.
        type: string
      - const: discard
        description: Remove the pairing in any case. If the rule still runs, the other site becomes the home again.
        type: string
    Source:
      description: A cluster or host that reports its images.
      properties:
        by:
          description: The account that sends its reports.
          type: string
        heard:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Time of the last recorded report.
        name:
          description: Its name.
          type: string
        references:
          description: Number of tags and digests in its report.
          format: uint64
          minimum: 0
          type: integer
        silent:
          description: True if its next report is overdue.
          type: boolean
      required:
      - name
      - by
      - references
      - silent
      type: object
    StateHash:
      description: Hash of the state. It is equal on all nodes that have applied the same entry.
      properties:
        index:
          description: Index of the last applied entry.
          format: uint64
          minimum: 0
          type: integer
        sha256:
          description: Lower-case hexadecimal.
          type: string
      required:
      - index
      - sha256
      type: object
    Status:
      description: State of a node and its cluster.
      properties:
        applied_index:
          description: Index of the last applied entry.
          format: uint64
          minimum: 0
          type: integer
        blob_bytes:
          description: Total size of the blobs in bytes.
          format: uint64
          minimum: 0
          type: integer
        blobs:
          description: Number of blobs.
          format: uint64
          minimum: 0
          type: integer
        cluster_id:
          description: ID of the cluster; `None` if the node does not belong to one yet.
          type:
          - string
          - 'null'
        committed:
          description: Index of the last entry known to be committed.
          format: uint64
          minimum: 0
          type: integer
        disk_id:
          description: ID of the data directory.
          type: string
        drills:
          description: The last drill of each store that has had one. Only known while the cluster has a leader.
          items:
            $ref: '#/components/schemas/LastDrill'
          type: array
        feature_level:
          default: 0
          description: Feature level of the cluster; 0 if it is unknown.
          format: uint32
          minimum: 0
          type: integer
        last_log:
          description: Index of the last log entry on this node.
          format: uint64
          minimum: 0
          type: integer
        leader:
          description: Node ID of the leader, if this node knows it.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        members:
          description: The cluster's members.
          items:
            $ref: '#/components/schemas/Member'
          type: array
        name:
          description: Human-readable name of the node.
          type: string
        node_id:
          description: ID with which the node votes; never reused. `None` if the node has none yet.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        notes:
          description: The texts of all further problems, then findings that keep no client from being served, like slow disks.
          items:
            type: string
          type: array
        problem:
          description: The most important problem of the cluster, and what to do about it.
          type:
          - string
          - 'null'
        problems:
          default: []
          description: All problems of the cluster and its nodes, the most important first.
          items:
            $ref: '#/components/schemas/Problem'
          type: array
        purged:
          description: Index of the last entry that was removed from the log.
          format: uint64
          minimum: 0
          type: integer
        readiness:
          description: '`starting`, `ready`, `degraded` or `unready`, with the reason.'
          type: string
        repositories:
          description: Number of repositories.
          format: uint64
          minimum: 0
          type: integer
        role:
          description: '`leader`, `follower`, `learner`, `candidate` or `starting`.'
          type: string
        sessions:
          description: Number of open upload sessions.
          format: uint64
          minimum: 0
          type: integer
        state_hash:
          anyOf:
          - $ref: '#/components/schemas/StateHash'
          - type: 'null'
          description: Hash of the whole state, if it was requested.
        stateless:
          anyOf:
          - $ref: '#/components/schemas/Fleet'
          - type: 'null'
          description: The stateless nodes that probe this node, if there are any.
        term:
          description: Raft term.
          format: uint64
          minimum: 0
          type: integer
        version:
          description: Version of the program.
          type: string
        voters_wanted:
          default: 0
          description: Number of voters that the cluster should have; 0 if it is not set yet.
          format: uint32
          minimum: 0
          type: integer
      required:
      - name
      - disk_id
      - version
      - role
      - term
      - last_log
      - committed
      - applied_index
      - purged
      - members
      - readiness
      - repositories
      - blobs
      - blob_bytes
      - sessions
      type: object
    SteerReplication:
      additionalProperties: false
      description: Gives an order to a rule. The answer has the rules that it has reached.
      properties:
        order:
          $ref: '#/components/schemas/ReplicationOrder'
          description: The order.
        rule:
          description: Name of the rule; `None` for all.
          type:
          - string
          - 'null'
      required:
      - order
      type: object
    SteerSite:
      additionalProperties: false
      description: Changes the role of this site. The answer has the pairing that was meant.
      properties:
        order:
          $ref: '#/components/schemas/SiteOrder'
          description: The order.
        rule:
          description: Name of the rule, or the id of its pairing.
          type: string
      required:
      - rule
      - order
      type: object
    Step:
      description: One step of a `Trial`.
      properties:
        detail:
          description: Its result, or the reason of its failure.
          type: string
        ok:
          description: True if it has succeeded.
          type: boolean
        source:
          description: The section of the configuration, or the URL of a server.
          type: string
        step:
          description: The action, like `connect`.
          type: string
      required:
      - source
      - step
      - ok
      - detail
      type: object
    Storage:
      description: The storage breakdown of the first store.
      properties:
        bytes:
          default: 0
          description: The sum of the categories.
          format: uint64
          minimum: 0
          type: integer
        categories:
          default: []
          description: Each byte is in exactly one of them.
          items:
            $ref: '#/components/schemas/Category'
          type: array
        comparison:
          anyOf:
          - $ref: '#/components/schemas/Comparison'
          - type: 'null'
          default: null
          description: Set if the store was listed.
        holders:
          default: []
          description: |-
            The largest namespaces, or the largest repositories of the requested namespace. A repository without a slash in its name
            counts as a namespace.
          items:
            $ref: '#/components/schemas/StorageHolder'
          type: array
        measured:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          default: null
          description: The moment that the figures describe.
        more_holders:
          default: 0
          description: Number of smaller holders that are not listed.
          format: uint64
          minimum: 0
          type: integer
        pending:
          default: false
          description: True if a new breakdown is still being computed. The other fields are then from the previous one, or empty.
          type: boolean
      type: object
    StorageHolder:
      description: The layers of a namespace or a repository, including those of its trash.
      properties:
        exclusive_bytes:
          default: 0
          description: Bytes that nobody else has. Deleting it frees these.
          format: uint64
          minimum: 0
          type: integer
        name:
          default: ''
          description: Its name.
          type: string
        shared_bytes:
          default: 0
          description: Bytes that another namespace or repository has, too.
          format: uint64
          minimum: 0
          type: integer
      type: object
    StorageRemainder:
      description: Objects in the store that have the same explanation.
      properties:
        bytes:
          default: 0
          description: Their size.
          format: uint64
          minimum: 0
          type: integer
        objects:
          default: 0
          description: Their number.
          format: uint64
          minimum: 0
          type: integer
        text:
          default: ''
          description: The explanation.
          type: string
      type: object
    StoredBlob:
      description: A stored blob, which several repositories can share.
      properties:
        links:
          description: Number of repositories that share the blob.
          format: uint64
          minimum: 0
          type: integer
        objects:
          description: Keys of its objects.
          items:
            type: string
          type: array
        size:
          description: Size in bytes.
          format: uint64
          minimum: 0
          type: integer
        suspect:
          description: True if its objects are missing or damaged. The blob then counts as absent until it is pushed again.
          type: boolean
      required:
      - size
      - suspect
      - links
      - objects
      type: object
    TagHolder:
      description: A tag that points to a manifest.
      properties:
        kept:
          description: The rule of the policy that names the tag, and how long it stays.
          type:
          - string
          - 'null'
        set:
          $ref: '#/components/schemas/Change'
          description: Last change of the tag.
        tag:
          description: Name of the tag.
          type: string
      required:
      - tag
      - set
      type: object
    TagImage:
      additionalProperties: false
      description: Gives an image a tag. In another repository, its platforms and signatures go with it. The answer is the digest.
      properties:
        allow_blocked:
          description: Set the tag even if a trust rule would block its pulls.
          type: boolean
        expected:
          description: With `replace`, the digest that the caller has seen at the tag. If the tag points to a third image, nothing changes.
          type:
          - string
          - 'null'
        from:
          description: The image, like `dev/api:v1` or `dev/api@sha256:…`.
          type: string
        replace:
          default: false
          description: Move the tag if it points to another image.
          type: boolean
        to:
          description: Repository and tag, like `prod/api:v1`.
          type: string
      required:
      - from
      - to
      type: object
    TakeoverPlan:
      description: The tags and untagged images that stay at a replica only because its home keeps them.
      properties:
        examples:
          description: The names of a few of them.
          items:
            type: string
          type: array
        later:
          description: Number of those that it would remove later.
          format: uint64
          minimum: 0
          type: integer
        now:
          description: Number of those that this site's retention would remove at once.
          format: uint64
          minimum: 0
          type: integer
      required:
      - now
      - later
      - examples
      type: object
    TestAccess:
      additionalProperties: false
      description: Tries each source of people on one node.
      properties:
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          description: A password to verify.
        user:
          description: The name as a user would type it. With `SOURCE:` before it, only that source is tried.
          type: string
      required:
      - user
      type: object
    TestWebhook:
      additionalProperties: false
      description: Sends a test message to a webhook.
      properties:
        name:
          description: Name of the webhook.
          type: string
        namespace:
          description: Name of the namespace.
          type: string
      required:
      - namespace
      - name
      type: object
    Time:
      format: date-time
      type: string
    TransferNamespace:
      additionalProperties: false
      description: Gives a namespace with its images to other owners, and ends a suspension.
      properties:
        dry_run:
          default: false
          description: Only report what would change.
          type: boolean
        keep_team:
          default: false
          description: Keep the rules of the document, the robots and the webhooks.
          type: boolean
        namespace:
          description: Name of the namespace.
          type: string
        owners:
          default: []
          description: They replace the owners that an admin has named before. It may be empty if the policy names an owner.
          items:
            type: string
          type: array
        plan:
          description: The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
          type:
          - string
          - 'null'
      required:
      - namespace
      type: object
    TrashState:
      description: State of a deleted manifest.
      properties:
        at_wall:
          default: 0
          description: Time of the deletion in Unix milliseconds.
          format: uint64
          minimum: 0
          type: integer
        deletion:
          $ref: '#/components/schemas/Change'
          description: Its deletion.
        left_ms:
          description: 'Time for which it can be undeleted, in milliseconds; 0: only while garbage collection is not on.'
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Tags that are restored with it.
          items:
            type: string
          type: array
      required:
      - left_ms
      - deletion
      - tags
      type: object
    Trial:
      description: Answer to `TestAccess`.
      properties:
        groups:
          description: Their groups, including those of the policy.
          items:
            type: string
          type: array
        steps:
          description: All steps, source by source.
          items:
            $ref: '#/components/schemas/Step'
          type: array
        user:
          description: The user as rules name them; `None` if no source accepts them.
          type:
          - string
          - 'null'
      required:
      - groups
      - steps
      type: object
    UnblockAccount:
      additionalProperties: false
      description: Lets a blocked account log in again.
      properties:
        account:
          default: ''
          description: Its name or its id.
          type: string
      type: object
    Undelete:
      additionalProperties: false
      description: Restores a deleted tag with its manifest, or a deleted manifest with its tags.
      properties:
        reference:
          description: A tag, or the digest of a manifest.
          type: string
        repository:
          description: Name of the repository.
          type: string
      required:
      - repository
      - reference
      type: object
    UndeleteRepository:
      additionalProperties: false
      description: Restores the repository of a name that was deleted last.
      properties:
        name:
          description: The name that it had.
          type: string
        new_name:
          description: The name that it gets, if that is another one.
          type:
          - string
          - 'null'
      required:
      - name
      type: object
    Undeleted:
      description: Response to an undelete request.
      properties:
        tags:
          description: Number of tags that point to the restored manifest again.
          format: uint64
          minimum: 0
          type: integer
      required:
      - tags
      type: object
    UndoRun:
      additionalProperties: false
      description: Restores what a run has removed.
      properties:
        run:
          description: Number of the run.
          format: uint64
          minimum: 0
          type: integer
      required:
      - run
      type: object
    Undone:
      description: Answer to `UndoRun`.
      properties:
        goes_on:
          description: True if the rules of the run are still at work.
          type: boolean
        left:
          description: 'Number of the others: they exist again, their image or repository was deleted, or they have left the trash.'
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Number of tags that this and earlier requests have restored.
          format: uint64
          minimum: 0
          type: integer
        untagged:
          default: 0
          description: The same for untagged images.
          format: uint64
          minimum: 0
          type: integer
      required:
      - tags
      - left
      - goes_on
      type: object
    UpstreamStatus:
      description: The state of an upstream.
      properties:
        alternatives:
          description: The registries that are asked while this one fails, in their order.
          items:
            $ref: '#/components/schemas/AlternativeStatus'
          type: array
        bytes:
          description: Their size in bytes.
          format: uint64
          minimum: 0
          type: integer
        name:
          description: Its name, like `docker.io`.
          type: string
        paused_ms:
          description: 'Set while no node sends requests, because the upstream has refused one: time until the next attempt in milliseconds.'
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        problem:
          description: Error of a request that this node has just sent; `None` if the upstream responds.
          type:
          - string
          - 'null'
        remaining:
          description: Number of requests that it still permits, if it has said so.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        repositories:
          description: Number of its repositories in the cache.
          format: uint64
          minimum: 0
          type: integer
        url:
          description: Its URL.
          type: string
      required:
      - name
      - url
      - repositories
      - bytes
      type: object
    Usage:
      description: Answer to `GetUsage`.
      properties:
        counting:
          description: True while the images from before an upgrade are being counted.
          type: boolean
        more:
          description: True if there are more than 10,000 parts.
          type: boolean
        parts:
          description: The namespaces directly below it, and all below it that have a quota.
          items:
            $ref: '#/components/schemas/Used'
          type: array
        total:
          $ref: '#/components/schemas/Used'
          description: The namespace.
      required:
      - total
      - parts
      - more
      - counting
      type: object
    Used:
      description: Usage of a path and of all below it.
      properties:
        bytes:
          description: Size of the blobs that images reference. A blob counts once in each repository.
          format: uint64
          minimum: 0
          type: integer
        path:
          description: The path.
          type: string
        pulled:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Last recorded pull.
        pushed:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          description: Last push.
        quota:
          description: Limit of `bytes`.
          format: uint64
          minimum: 0
          type:
          - integer
          - 'null'
        repositories:
          description: Number of repositories.
          format: uint64
          minimum: 0
          type: integer
        tags:
          description: Number of tags.
          format: uint64
          minimum: 0
          type: integer
        untagged_bytes:
          default: 0
          description: The part of `bytes` that only untagged images need.
          format: uint64
          minimum: 0
          type: integer
      required:
      - path
      - bytes
      - repositories
      - tags
      type: object
    User:
      description: A local user.
      properties:
        created:
          $ref: '#/components/schemas/Time'
          default: 1970-01-01T00:00:00.000Z
          description: Time of the creation or the import.
        disabled:
          default: false
          description: True if the account is blocked.
          type: boolean
        has_harbor_password:
          default: false
          description: True if the password was imported from Harbor and has not been changed since.
          type: boolean
        must_change_password:
          default: false
          description: True if the user must replace the password before it works.
          type: boolean
        name:
          default: ''
          description: The name for logins and in the policy.
          type: string
        password_changed:
          anyOf:
          - $ref: '#/components/schemas/Time'
          - type: 'null'
          default: null
          description: Time at which the password was set. Absent for an imported one.
      type: object
    UserCredentials:
      description: A user whose password was just set.
      properties:
        password:
          anyOf:
          - $ref: '#/components/schemas/Password'
          - type: 'null'
          default: null
          description: The password, if it was generated. It is not shown again.
        user:
          $ref: '#/components/schemas/User'
          default:
            created: 1970-01-01T00:00:00.000Z
            disabled: false
            has_harbor_password: false
            must_change_password: false
            name: ''
            password_changed: null
          description: The user.
        warning:
          description: Set if a reset is in effect, but has not reached the metadata backup.
          type:
          - string
          - 'null'
      type: object
    Verdict:
      description: Answer to `CheckAccess`.
      properties:
        allowed:
          description: True if the caller has the right.
          type: boolean
        group:
          description: Group through which the rule applies.
          type:
          - string
          - 'null'
        groups:
          description: All groups of the caller.
          items:
            type: string
          type: array
        namespace:
          description: The namespace whose document has the rule; `None` for the policy.
          type:
          - string
          - 'null'
        notes:
          description: Reasons why a request may be decided differently.
          items:
            type: string
          type: array
        number:
          description: Number of the first rule that gives the right, from 1. `None` also if the list of a robot gives it.
          format: uint
          minimum: 0
          type:
          - integer
          - 'null'
        rule:
          description: That rule, or the entry in the list of the robot.
          type:
          - string
          - 'null'
        user:
          description: The caller, as logs name it.
          type: string
        version:
          description: Version of the policy; 0 for the rules of the node's configuration.
          format: uint64
          minimum: 0
          type: integer
      required:
      - allowed
      - user
      - version
      - groups
      - notes
      type: object
    Webhook:
      description: A webhook of a namespace.
      properties:
        added_by:
          description: The user who last added it, confirmed it or changed its URL.
          type: string
        chat:
          description: True if it sends chat messages.
          type: boolean
        deliveries:
          description: Its last attempts, the newest first.
          items:
            $ref: '#/components/schemas/Delivery'
          type: array
        events:
          description: The events that it gets; empty for all.
          items:
            type: string
          type: array
        harbor_format:
          anyOf:
          - $ref: '#/components/schemas/HarborFormat'
          - type: 'null'
          default: null
          description: Set if it sends the events of Harbor.
        has_authorization:
          default: false
          description: True if it sends an `Authorization` header.
          type: boolean
        name:
          description: Name of the webhook.
          type: string
        origin:
          description: Scheme, host and port of its receiver.
          type: string
        paused:
          default: false
          description: True if that user has lost their access. It then sends nothing until an owner confirms it.
          type: boolean
        problem:
          description: The reason why it cannot send.
          type:
          - string
          - 'null'
        version:
          default: ''
          description: An opaque value that changes with its URL, its `Authorization` header, its format and its events.
          type: string
      required:
      - name
      - origin
      - added_by
      - chat
      - events
      - deliveries
      type: object
    WebhookFormat:
      description: The payload formats of a webhook.
      oneOf:
      - const: events
        description: Notifications in the format of registry:2.
        type: string
      - const: chat
        description: Chat messages.
        type: string
      - const: harbor
        description: Harbor's default format.
        type: string
      - const: cloudevents
        description: Harbor's CloudEvents format.
        type: string
    Why:
      description: |-
        Everything that keeps a digest or an object of the store. The lists have a maximum length; `more` is true if one is
        incomplete.
      properties:
        asked:
          description: Requested digest or key.
          type: string
        blob:
          anyOf:
          - $ref: '#/components/schemas/StoredBlob'
          - type: 'null'
          description: The blob with this digest, if it exists.
        condemned:
          description: Objects of deleted or replaced blobs with this digest.
          items:
            $ref: '#/components/schemas/Condemned'
          type: array
        more:
          description: True if a list is incomplete.
          type: boolean
        object:
          anyOf:
          - $ref: '#/components/schemas/Object'
          - type: 'null'
          description: State of the object, if a key was requested.
        paused:
          default: false
          description: True if garbage collection is not on. Then nothing that clients were able to read is deleted.
          type: boolean
        places:
          description: Repositories that contain the digest, or did until recently.
          items:
            $ref: '#/components/schemas/ContentHolder'
          type: array
      required:
      - asked
      - places
      - more
      type: object
paths:
  /operations/AcceptTag:
    post:
      operationId: opAcceptTag
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/AcceptTag'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: string
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Moves a cached tag to its present image at the upstream, without waiting for `proxy.minage`. The answer is the digest.
      tags:
      - cache
  /operations/AddUser:
    post:
      operationId: opAddUser
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/AddUser'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/UserCredentials'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Creates a local user.
      tags:
      - accounts
  /operations/AddWebhook:
    post:
      operationId: opAddWebhook
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/AddWebhook'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Adds a webhook, or replaces one that has lost its URL in a restore.
      tags:
      - webhooks
  /operations/ApplyConfiguration:
    post:
      operationId: opApplyConfiguration
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ApplyConfiguration'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/AppliedConfiguration'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Makes all changes of a plan at once, or none.
      tags:
      - configuration
  /operations/ApplyNamespace:
    post:
      operationId: opApplyNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ApplyNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Plan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Replaces the document of a namespace.
      tags:
      - namespaces
  /operations/ApplyPolicy:
    post:
      operationId: opApplyPolicy
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ApplyPolicy'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Plan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Makes a document the policy.
      tags:
      - policy
  /operations/BlockAccount:
    post:
      operationId: opBlockAccount
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/BlockAccount'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Details'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Blocks an account, and ends its logins.
      tags:
      - accounts
  /operations/CheckAccess:
    post:
      operationId: opCheckAccess
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/CheckAccess'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Verdict'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks if a caller has a right.
      tags:
      - policy
  /operations/CheckPatterns:
    post:
      operationId: opCheckPatterns
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/CheckPatterns'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  type: string
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: |-
        Asks for warnings about patterns of repositories that match nothing, although a similar one would. Only the repositories that
        the caller may list count.
      tags:
      - robots
  /operations/ConfirmSite:
    post:
      operationId: opConfirmSite
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ConfirmSite'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/SiteRole'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Accepts a pairing from an earlier release whose account may not pair sites.
      tags:
      - replication
  /operations/ConfirmWebhook:
    post:
      operationId: opConfirmWebhook
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ConfirmWebhook'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Makes the caller responsible for a webhook. That resumes one which is paused because the user who added it has lost their access.
      tags:
      - webhooks
  /operations/CreateNamespace:
    post:
      operationId: opCreateNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/CreateNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Creates a namespace whose name is not in use.
      tags:
      - namespaces
  /operations/CreateRobot:
    post:
      operationId: opCreateRobot
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/CreateRobot'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Credentials'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Creates a robot.
      tags:
      - robots
  /operations/DeleteImage:
    post:
      operationId: opDeleteImage
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteImage'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Deletes a tag, or an image with its tags and with the platforms, signatures and SBOMs that nothing else needs.
      tags:
      - images
  /operations/DeleteNamespace:
    post:
      operationId: opDeleteNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Moves the repositories of a namespace to the trash, and deletes its document, robots, webhooks and activity.
      tags:
      - namespaces
  /operations/DeleteRemote:
    post:
      operationId: opDeleteRemote
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteRemote'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Deletes an upstream or a replication rule that was set through the API.
      tags:
      - configuration
  /operations/DeleteRepository:
    post:
      operationId: opDeleteRepository
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteRepository'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Moves a repository with all its content to the trash. A cached one is deleted for good.
      tags:
      - images
  /operations/DeleteRobot:
    post:
      operationId: opDeleteRobot
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteRobot'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Deletes a robot.
      tags:
      - robots
  /operations/DeleteWebhook:
    post:
      operationId: opDeleteWebhook
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DeleteWebhook'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Deletes a webhook.
      tags:
      - webhooks
  /operations/DescribeNamespaces:
    post:
      operationId: opDescribeNamespaces
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DescribeNamespaces'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceTable'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for 100 of the namespaces whose settings the caller may see, by name.
      tags:
      - namespaces
  /operations/EditRobot:
    post:
      operationId: opEditRobot
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/EditRobot'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Robot'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Replaces the permissions of a robot. Its secret keeps working.
      tags:
      - robots
  /operations/EditWebhook:
    post:
      operationId: opEditWebhook
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/EditWebhook'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Changes a webhook. It keeps what the request leaves out, and the events that it has not delivered yet.
      tags:
      - webhooks
  /operations/EmptyTrash:
    post:
      operationId: opEmptyTrash
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/EmptyTrash'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Purge'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Empties the trash, and frees the layers that only wait for their deletion. Running images stay.
      tags:
      - images
  /operations/EndLogins:
    post:
      operationId: opEndLogins
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/EndLogins'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Logins'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Ends logins.
      tags:
      - accounts
  /operations/Explain:
    post:
      operationId: opExplain
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Explain'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Why'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for everything that keeps a manifest, a blob or an object of the store.
      tags:
      - images
  /operations/ExportConfiguration:
    post:
      operationId: opExportConfiguration
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ExportConfiguration'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                additionalProperties:
                  type: string
                type: object
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the files that describe the present configuration. They contain no secrets.
      tags:
      - configuration
  /operations/ForgetSource:
    post:
      operationId: opForgetSource
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ForgetSource'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Removes a source with its report.
      tags:
      - retention
  /operations/GetActivity:
    post:
      operationId: opGetActivity
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetActivity'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Activity'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for 100 events of a namespace, newest first.
      tags:
      - namespaces
  /operations/GetAuditMarks:
    post:
      operationId: opGetAuditMarks
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetAuditMarks'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/AuditMark'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the last known line of each audit log.
      tags:
      - events
  /operations/GetCaller:
    post:
      operationId: opGetCaller
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetCaller'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: string
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the name under which rules know the caller.
      tags:
      - policy
  /operations/GetChart:
    post:
      operationId: opGetChart
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetChart'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Chart'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the README and the default values of a Helm chart.
      tags:
      - images
  /operations/GetCollection:
    post:
      operationId: opGetCollection
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetCollection'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Collection'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the mode, delays and queues of garbage collection.
      tags:
      - storage
  /operations/GetDescription:
    post:
      operationId: opGetDescription
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetDescription'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Description'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the description of a repository.
      tags:
      - images
  /operations/GetEvents:
    post:
      operationId: opGetEvents
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetEvents'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Events'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for stored events, at most 1,000 at a time.
      tags:
      - events
  /operations/GetNamespace:
    post:
      operationId: opGetNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Settings'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the document of a namespace, and for what the policy says about it.
      tags:
      - namespaces
  /operations/GetOverview:
    post:
      operationId: opGetOverview
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetOverview'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Overview'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: 'Asks for the overview: of the registry for admins and auditors, and for others of the namespaces that they own.'
      tags:
      - cluster
  /operations/GetOwnAccess:
    post:
      operationId: opGetOwnAccess
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetOwnAccess'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/OwnAccess'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the caller's own groups and rights.
      tags:
      - policy
  /operations/GetPolicy:
    post:
      operationId: opGetPolicy
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetPolicy'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Policy'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the policy.
      tags:
      - policy
  /operations/GetPolicyHistory:
    post:
      operationId: opGetPolicyHistory
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetPolicyHistory'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/PolicyVersion'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the last 20 versions of the policy, newest first.
      tags:
      - policy
  /operations/GetProxy:
    post:
      operationId: opGetProxy
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetProxy'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/CacheStatus'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the state of the pull-through cache.
      tags:
      - cache
  /operations/GetReplication:
    post:
      operationId: opGetReplication
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetReplication'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Replication'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the state of all rules.
      tags:
      - replication
  /operations/GetRetention:
    post:
      operationId: opGetRetention
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetRetention'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Retention'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the state of retention.
      tags:
      - retention
  /operations/GetStatus:
    post:
      operationId: opGetStatus
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetStatus'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Status'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the state of a node and its cluster.
      tags:
      - cluster
  /operations/GetStorage:
    post:
      operationId: opGetStorage
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetStorage'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Storage'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: |-
        Asks for the storage breakdown. A node reuses a recent one. In a large registry, computing a new one can take a minute: ask
        again while the answer is `Storage::pending`.
      tags:
      - storage
  /operations/GetTrash:
    post:
      operationId: opGetTrash
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetTrash'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Deleted'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the deleted manifests and tags of a repository that can be restored.
      tags:
      - images
  /operations/GetUsage:
    post:
      operationId: opGetUsage
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/GetUsage'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Usage'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the usage of a namespace and of its parts.
      tags:
      - storage
  /operations/ImportRobot:
    post:
      operationId: opImportRobot
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ImportRobot'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: boolean
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: |-
        Creates or updates a robot with the name and the secret that it has at Harbor. The answer is false, and nothing changes, if a
        robot of this name has got its secret here.
      tags:
      - robots
  /operations/ImportUsers:
    post:
      operationId: opImportUsers
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ImportUsers'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/ImportedUsers'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: |-
        Turns the users of a password file into local users with the same passwords. Existing local users are not changed, except
        that a hash from Harbor replaces an earlier one from Harbor.
      tags:
      - accounts
  /operations/Inspect:
    post:
      operationId: opInspect
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Inspect'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Image'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the description of an image.
      tags:
      - images
  /operations/ListAccess:
    post:
      operationId: opListAccess
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListAccess'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/AccessList'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for everybody who can reach a repository.
      tags:
      - policy
  /operations/ListAccounts:
    post:
      operationId: opListAccounts
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListAccounts'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Accounts'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for accounts.
      tags:
      - accounts
  /operations/ListBrokenImages:
    post:
      operationId: opListBrokenImages
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListBrokenImages'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/BrokenImages'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for a page of the images that need a suspect blob.
      tags:
      - storage
  /operations/ListDeletedRepositories:
    post:
      operationId: opListDeletedRepositories
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListDeletedRepositories'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/DeletedRepository'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the first 10,000 repositories in the trash.
      tags:
      - images
  /operations/ListDifferences:
    post:
      operationId: opListDifferences
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListDifferences'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/ReplicationItem'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for all items of a rule that fail, are held, or are reported.
      tags:
      - replication
  /operations/ListExpiringRobots:
    post:
      operationId: opListExpiringRobots
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListExpiringRobots'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  type: string
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for a warning about each of the caller's robots that is in use, and whose secret expires soon or has expired.
      tags:
      - robots
  /operations/ListImages:
    post:
      operationId: opListImages
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListImages'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Images'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the tags of a repository.
      tags:
      - images
  /operations/ListLogins:
    post:
      operationId: opListLogins
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListLogins'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Logins'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for logins.
      tags:
      - accounts
  /operations/ListMembers:
    post:
      operationId: opListMembers
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListMembers'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/AccessList'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for everybody who has access to a repository of a namespace, each with the rule.
      tags:
      - namespaces
  /operations/ListNamespaces:
    post:
      operationId: opListNamespaces
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListNamespaces'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  type: string
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the names of the first 10,000 namespaces that the caller owns.
      tags:
      - namespaces
  /operations/ListPullers:
    post:
      operationId: opListPullers
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListPullers'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Pullers'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks who has pulled an image, or one of its platforms, within the last 90 days.
      tags:
      - images
  /operations/ListRemotes:
    post:
      operationId: opListRemotes
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListRemotes'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/Remote'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for all upstreams and replication rules.
      tags:
      - configuration
  /operations/ListRepositories:
    post:
      operationId: opListRepositories
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListRepositories'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Repositories'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for repositories.
      tags:
      - images
  /operations/ListRobots:
    post:
      operationId: opListRobots
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListRobots'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Robots'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for all robots.
      tags:
      - robots
  /operations/ListRunningImages:
    post:
      operationId: opListRunningImages
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListRunningImages'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  type: string
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the images in the last report of a source, as `name:tag` or `name@digest`.
      tags:
      - retention
  /operations/ListSources:
    post:
      operationId: opListSources
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListSources'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/Source'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the sources of reports.
      tags:
      - retention
  /operations/ListUsers:
    post:
      operationId: opListUsers
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListUsers'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/User'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for all local users.
      tags:
      - accounts
  /operations/ListWebhooks:
    post:
      operationId: opListWebhooks
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ListWebhooks'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                items:
                  $ref: '#/components/schemas/Webhook'
                type: array
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the webhooks of a namespace.
      tags:
      - webhooks
  /operations/PlanConfiguration:
    post:
      operationId: opPlanConfiguration
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanConfiguration'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/ConfigurationPlan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks how the registry differs from a directory of files.
      tags:
      - configuration
  /operations/PlanNamespace:
    post:
      operationId: opPlanNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Plan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks what a document would change in a namespace.
      tags:
      - namespaces
  /operations/PlanPolicy:
    post:
      operationId: opPlanPolicy
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanPolicy'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Plan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks what a document would change.
      tags:
      - policy
  /operations/PlanReplication:
    post:
      operationId: opPlanReplication
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanReplication'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/ReplicationPlan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks what a rule would copy now. It reads both registries, and changes neither.
      tags:
      - replication
  /operations/PlanTag:
    post:
      operationId: opPlanTag
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanTag'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/State'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for the state that an image would have under the trust rules of a repository, before a promotion or a rollback.
      tags:
      - images
  /operations/PlanTakeover:
    post:
      operationId: opPlanTakeover
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PlanTakeover'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/TakeoverPlan'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks what this site's retention would remove if it became the home of a rule's repositories.
      tags:
      - replication
  /operations/PurgeImage:
    post:
      operationId: opPurgeImage
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PurgeImage'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Purge'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: |-
        Deletes an image permanently, also if it is in the trash or was collected, with its platforms, attachments and layers. Those that
        something else holds stay.
      tags:
      - images
  /operations/PurgeProxy:
    post:
      operationId: opPurgeProxy
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PurgeProxy'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Purged'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Removes images from the pull-through cache.
      tags:
      - cache
  /operations/PurgeRepository:
    post:
      operationId: opPurgeRepository
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/PurgeRepository'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Deletes a repository for good. If no repository has the name, it removes those of this name from the trash.
      tags:
      - images
  /operations/ReleaseName:
    post:
      operationId: opReleaseName
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ReleaseName'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                format: uint64
                minimum: 0
                type: integer
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Frees a name for another account. The answer is the number of released names.
      tags:
      - accounts
  /operations/RemoveUser:
    post:
      operationId: opRemoveUser
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RemoveUser'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Details'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Removes a local user. The name stays blocked until it is released, so that nobody inherits its permissions by accident.
      tags:
      - accounts
  /operations/RenameNamespace:
    post:
      operationId: opRenameNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RenameNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Renames a namespace in one step, with its repositories, settings, robots, webhooks and activity.
      tags:
      - namespaces
  /operations/RenameRepository:
    post:
      operationId: opRenameRepository
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RenameRepository'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Renames a repository in one step, with its history, signatures and trash.
      tags:
      - images
  /operations/ResetPassword:
    post:
      operationId: opResetPassword
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ResetPassword'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/UserCredentials'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Gives a local user a new password, and ends their sessions.
      tags:
      - accounts
  /operations/Rollback:
    post:
      operationId: opRollback
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Rollback'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Points a tag to an earlier target.
      tags:
      - images
  /operations/RotateRobot:
    post:
      operationId: opRotateRobot
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RotateRobot'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Credentials'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Gives a robot a new secret.
      tags:
      - robots
  /operations/SearchFindings:
    post:
      operationId: opSearchFindings
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SearchFindings'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Affected'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Ranks the images, vulnerabilities or packages that have findings. Those that run come first, and then the worst.
      tags:
      - trust
  /operations/SetCollection:
    post:
      operationId: opSetCollection
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SetCollection'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Collection'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Pauses or resumes garbage collection.
      tags:
      - storage
  /operations/SetDescription:
    post:
      operationId: opSetDescription
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SetDescription'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Replaces the description of a repository.
      tags:
      - images
  /operations/SetNamespaceQuota:
    post:
      operationId: opSetNamespaceQuota
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SetNamespaceQuota'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Changes the quota of a namespace.
      tags:
      - namespaces
  /operations/SetRemote:
    post:
      operationId: opSetRemote
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SetRemote'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Adds or replaces an upstream or a replication rule. All nodes use it within seconds.
      tags:
      - configuration
  /operations/ShowAccount:
    post:
      operationId: opShowAccount
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ShowAccount'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Details'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Asks for an account with its logins and secrets.
      tags:
      - accounts
  /operations/SteerReplication:
    post:
      operationId: opSteerReplication
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SteerReplication'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Replication'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Gives an order to a rule. The answer has the rules that it has reached.
      tags:
      - replication
  /operations/SteerSite:
    post:
      operationId: opSteerSite
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/SteerSite'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/SiteRole'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Changes the role of this site. The answer has the pairing that was meant.
      tags:
      - replication
  /operations/TagImage:
    post:
      operationId: opTagImage
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/TagImage'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: string
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Gives an image a tag. In another repository, its platforms and signatures go with it. The answer is the digest.
      tags:
      - images
  /operations/TestAccess:
    post:
      operationId: opTestAccess
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/TestAccess'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Trial'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Tries each source of people on one node.
      tags:
      - policy
  /operations/TestWebhook:
    post:
      operationId: opTestWebhook
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/TestWebhook'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Delivery'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Sends a test message to a webhook.
      tags:
      - webhooks
  /operations/TransferNamespace:
    post:
      operationId: opTransferNamespace
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/TransferNamespace'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NamespaceChange'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Gives a namespace with its images to other owners, and ends a suspension.
      tags:
      - namespaces
  /operations/UnblockAccount:
    post:
      operationId: opUnblockAccount
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/UnblockAccount'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Details'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Lets a blocked account log in again.
      tags:
      - accounts
  /operations/Undelete:
    post:
      operationId: opUndelete
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Undelete'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Undeleted'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Restores a deleted tag with its manifest, or a deleted manifest with its tags.
      tags:
      - images
  /operations/UndeleteRepository:
    post:
      operationId: opUndeleteRepository
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/UndeleteRepository'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                type: 'null'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Restores the repository of a name that was deleted last.
      tags:
      - images
  /operations/UndoRun:
    post:
      operationId: opUndoRun
      requestBody:
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/UndoRun'
        required: true
      responses:
        '200':
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Undone'
          description: Success
        default:
          $ref: '#/components/responses/Errors'
      summary: Restores what a run has removed.
      tags:
      - retention
