from keel.mesh.etcd_public import (
    JOIN as JOIN,
    LoadSpec as LoadSpec,
    after_create as after_create,
    after_join as after_join,
    before_confirmation as before_confirmation,
    doors as doors,
    enrolment as enrolment,
    words as words,
)
