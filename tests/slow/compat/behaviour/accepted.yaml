# Each accepted difference between a release and this build. A row must correct a wrong result or close a hole.
# A row that matches nothing in the default run fails the test, so give it a script in samples.txt.
#
#   release    the versions whose scripts see the difference
#   corrects   the wrong result or hole of these releases
#   after      optional: a regular expression for the script so far, which has one step a line
#   step       a regular expression for the step that differs
#   differs    a regular expression for one whole line of the failure

- release: "0.6"
  corrects: A job kept the host's ports of `policy allow` after the operator had removed all changes.
  after: '(?s)^job one.*policy allow one localhost:5432'
  step: '^(policy remove one|route DELETE one policy)$'
  differs: 'closes one > localhost:5432|(lacks|adds) (\.results\.action|line .*) (un)?changed'

- release: "0.6"
  corrects: A denied name stayed open under each name that leads to it by a CNAME.
  after: 'deny[ =]b\.ok\.test'
  step: 'deny[ =]b\.ok\.test|alias\.test|\*\.test|policy (learn|audit)'
  differs: 'closes \w+ > alias\.test:(443|80|dns)'

- release: "0.6"
  corrects: A printed denial looked like an allowed name, with a made-up address. The key deny has it now.
  after: 'deny[ =]'
  step: '^(policy show one|route GET one policy)'
  differs: 'lacks \.egress \{ports:\{port:53\},protocol:udp,to:\{address:100::1,domain:[a-z.]+\}\}'

- release: "0.6"
  corrects: A network's printed list had its denials as comments, so a copy opened the denied names.
  after: '-o deny='
  step: '^policy show --network'
  differs: 'adds line !b\.ok\.test'

- release: "0.6"
  corrects: A job that learned could put the private network on its own list, without the consent of --private.
  step: '^(cat|visit -f) (public\.txt|learned\.yaml)$'
  differs: 'lacks (line|\.egress) \S*db\.corp\.test\S*|closes command > db\.corp\.test:443'

- release: "0.6"
  corrects: A container that learned could put private names and bare addresses on its network's list.
  after: '(learn|audit)(=true| --network)'
  step: '--network|policy/network'
  differs: '(lacks (line|\.needed|\.allow)|closes \w+ >) (db\.corp\.test\S*|203\.0\.113\.50:80)'
