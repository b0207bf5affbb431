# Runs the lab in privileged Debian 13 containers. `netns/plan` lists the jobs, and `.ci/job` runs
# each of them. CONTRIBUTING.md shows how to run a job by hand.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call: # release.yml runs the checks before it publishes

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
      week: ${{ steps.plan.outputs.week }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: plan
        env:
          EVENT: >-
            ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'night'
            || github.ref_type == 'tag' && 'tag' || 'push' }}
        run: |
          jobs=$(netns/plan "$EVENT")
          printf 'jobs=%s\nweek=%s\n' "$jobs" "$(date +%G-%V)" >>"$GITHUB_OUTPUT"

  lab:
    name: ${{ matrix.job }}
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.plan.outputs.jobs) }}
    container:
      image: debian:trixie
      # The tests keep their files in /dev/shm, and listen on ::1. The lab creates control groups,
      # and its cache cannot be on the container's overlay.
      options: >-
        --privileged --init --cgroupns=host --shm-size=8g --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - keel-cache:/var/cache/keel
    env:
      LANG: C.UTF-8
      KEEL_IMAGES: /var/tmp/keel-images.tar.zst
    steps:
      # Without git, the checkout would lack the history, from which the lab builds earlier releases.
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates git zstd
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      # Each week has new images, so that they include Debian's updates.
      - uses: actions/cache@v5
        with:
          path: ${{ env.KEEL_IMAGES }}
          key: images-${{ needs.plan.outputs.week }}-${{ hashFiles('netns/images/image.py') }}
      # Docker mounts /dev/shm with noexec, so the tests would keep their files on the disk.
      - run: mount -o remount,exec /dev/shm
      # The runner's AppArmor would apply its profile for tcpdump to the appliances too.
      - run: mount -t securityfs securityfs /mnt && printf tcpdump >/mnt/apparmor/.remove
        continue-on-error: true
      - run: .ci/job ${{ matrix.job }}
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: journals-${{ strategy.job-index }}-${{ github.run_attempt }}
          path: |
            build/journals.tar.gz
            build/check
          if-no-files-found: ignore

  # Debian 12's Python, and the latest release. These checks need no root.
  other-pythons:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      matrix:
        python: ["3.11", "3.15"]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: make lint test docs
