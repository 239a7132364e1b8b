# The shop's policy after a lawyer saw it: post needs consent now, phone is given up.
notice: {current: 3, min_material: 2}
purposes:
  newsletter:
    direct_marketing: true
    bases: [consent]
    channels:
      email:
        double_opt_in: true
      post:
  crm_storage:
    bases: [contract, legal_obligation]
    necessary_for_contract: true
    statute: Sec. 147 AO, Sec. 257 HGB
